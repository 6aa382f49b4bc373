"""Leadership moves to the highest priority, but never against health or availability."""

from types import SimpleNamespace

import pytest

from comitia.kernel import QuorumRule, View, replace
from comitia.kernel.placement import Placements
from comitia.node.leader_handover import LeaderHandover
from comitia.node.preferred_leader import BACKOFF_CHECKS, STABLE_CHECKS
from comitia.node.transport.peer_status import PeerReport

SOUND = PeerReport(sync_ms=1.0, committed=50, linked=(1, 2, 3))


class Leader:
    """Stands for the host of n1, which leads n2 and n3."""

    id, sync_ms, time_ms = 1, 1.0, 0

    def __init__(self, *priorities):
        placements = Placements()
        for id, priority in enumerate(priorities, 1):
            placements = placements.with_member(id, None, priority)
        self.view = View("leader", 2, 1, 50, 50, (1, 2, 3))
        self.application = SimpleNamespace(
            unavailable=(), placement=SimpleNamespace(current=placements)
        )
        self.storage = SimpleNamespace(
            space_warning=None, stuck=None, syncs=SimpleNamespace(count=0)
        )
        self.repair, self.backlog = SimpleNamespace(damaged={}), SimpleNamespace(stuck=False)
        self.snapshots = SimpleNamespace(running=False)
        self.peers = SimpleNamespace(reports={2: SOUND, 3: SOUND}, connected=[2, 3])
        self.peers.unavailable_at = lambda id: self.peers.reports[id].unavailable
        parts = self.storage, self.peers, self.application, self.repair, self.backlog
        self.handover = LeaderHandover(self, *parts, self.snapshots, operations=None)

    def now_ms(self):
        return self.time_ms

    def run(self, checks=100, reporting=(2, 3), **report_of_n3):
        """Return the target of the first handover and the checks until then, or None."""
        for check in range(1, checks + 1):
            self.time_ms += 1000
            self.storage.syncs.count += 1
            for id in reporting:
                self.peers.reports[id] = replace(SOUND, **(report_of_n3 if id == 3 else {}))
            unhealthy = self.handover.check()
            if target := unhealthy[0] if unhealthy else self.handover.check_priorities():
                return target, check
        return None


def test_the_highest_priority_takes_over_after_a_while():
    assert Leader(1, 3, 5).run() == (3, 1 + STABLE_CHECKS)
    assert Leader(5, 3, 5).run() is None
    assert Leader(0, 0, 0).run() is None


def test_priority_0_hands_over_at_the_first_report_but_not_to_the_silent_old_leader():
    assert Leader(0, 1, 5).run() == (3, 2)
    assert Leader(0, 1, 5).run(reporting=[2]) == (2, 2)


@pytest.mark.parametrize(
    "trouble",
    [
        {"committed": 49},
        {"disk": "full"},
        {"damaged": ("sql",)},
        {"unavailable": ("sql",)},
        {"stuck": True},
        {"sync_ms": 30.0},
        {"linked": (1,)},
    ],
    ids=str,
)
def test_a_member_in_trouble_is_passed_over_and_must_then_wait_anew(trouble):
    assert Leader(1, 3, 5).run(**trouble)[0] == 2
    leader = Leader(1, 1, 5)
    for _ in range(3):
        assert leader.run(STABLE_CHECKS - 1) is None
        assert leader.run(1, **trouble) is None
    assert leader.run() == (3, STABLE_CHECKS)


@pytest.mark.heavy
def test_transfers_to_a_member_that_never_keeps_the_leadership_get_rarer():
    leader = Leader(1, 1, 5)
    assert [leader.run(1000)[1] for _ in range(7)] == [11, 20, 40, 80, 160, 320, 320]
    assert leader.run(BACKOFF_CHECKS, stuck=True) is None
    assert leader.run() == (3, STABLE_CHECKS)
    leader.application.placement.current = leader.application.placement.current.with_member(
        3, None, 6
    )
    assert leader.run() == (3, STABLE_CHECKS)


def test_an_operators_transfer_lasts_until_its_pin_ends_or_a_priority_is_set():
    leader = Leader(1, 1, 5)
    pinned = leader.application.placement.current = leader.application.placement.current.with_pin(
        1, 50_500
    )
    assert leader.run() == (3, 50 + STABLE_CHECKS)
    assert pinned.with_member(3, "b", None).is_pinned(1, 0)
    assert not pinned.with_member(3, None, 5).is_pinned(1, 0)


def test_priority_0_relieves_a_leader_that_cannot_work_but_not_a_slow_one():
    leader = Leader(1, 0, 0)
    leader.sync_ms = 30.0
    assert leader.run() is None
    leader.storage.space_warning = "full"
    assert leader.run()[0] == 2
    assert Leader(0, 0, 1).run(sync_ms=30.0) == (3, 2)


def test_an_unhealthy_leader_prefers_a_priority_to_a_faster_disk():
    leader = Leader(9, 1, 5)
    leader.storage.space_warning = "full"
    assert leader.run(sync_ms=2.0)[0] == 3


def test_a_leader_stays_while_no_successor_could_be_elected():
    leader = Leader(0, 1, 5)
    leader.view = replace(leader.view, rule=QuorumRule("n1 + n2 + n3", "n1*n2*n3"))
    assert leader.run(reporting=[3]) is None
    leader.peers.connected, leader.storage.space_warning = [3], "full"
    assert leader.run(reporting=[3]) is None
    leader.peers.connected = [2, 3]
    assert leader.run()[0] == 3
