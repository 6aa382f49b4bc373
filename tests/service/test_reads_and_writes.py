"""`Reads`, `Writes` and their gate, without a host or a `ReplicatedService`."""

import asyncio

import pytest

from comitia.machines.exactly_once import SessionTable, decode_batch
from comitia.machines.redis import Redis
from comitia.node.flow_control import FlowControl
from comitia.service import availability
from comitia.service.availability import ServiceGate
from comitia.service.batching.coalescing import Coalescing
from comitia.service.batching.pending import RESEND_MS
from comitia.service.command_stats import CommandStats
from comitia.service.outcome import NotExecuted, Reason
from comitia.service.proposals import ProposalQueue
from comitia.service.reads import Reads
from comitia.service.replies import NO_ANSWER, UNKNOWN, Replies
from comitia.service.routes import Routes
from comitia.service.writes import Writes

NOW_MS = 1_000_000
GET, SET, DEL = [b"GET", b"k"], [b"SET", b"k", b"v"], [b"DEL", b"k"]


class Leader:
    """Stands in for `LocalMember` and `FeatureLevels`."""

    id = proposer = 1
    applied = usable = offered_level = 0
    is_outside, has_reserve, forwards_reads = False, True, True

    def now_ms(self) -> int:
        return NOW_MS

    begin_batch = now_ms

    def wake(self) -> None:
        pass


class Parts:
    def __init__(self) -> None:
        self.machine, self.member, self.gate = Redis(), Leader(), ServiceGate(["redis"])
        self.intake = FlowControl()
        self.intake.ticking = True  # the tests tick by hand
        replies = Replies(self.gate, self.intake, CommandStats())
        self.proposals = ProposalQueue(
            SessionTable(self.machine), self.member, Routes(), Coalescing(), self.intake
        )
        self.proposals.follow(1)
        shared = self.machine, self.member, self.gate, self.intake, replies
        self.writes = Writes(*shared, self.proposals, self.member)
        self.reads = Reads(*shared, self.writes)
        self.outcomes = []

    def write(self, command) -> None:
        self.writes.write([command], 8, self.outcomes.extend)

    def read(self) -> None:
        self.reads.read([GET], 4, self.outcomes.extend)

    def submit_reads(self) -> int:
        self.reads.submit()
        (request,) = self.reads.take_requests()
        return request.token

    def proposed(self) -> list:
        return [[*decode_batch(value).commands] for value in self.proposals.held]


@pytest.fixture
def parts() -> Parts:
    return Parts()


def test_reads_share_one_index_and_wait_for_the_log_and_the_gate(parts: Parts) -> None:
    unconfirmed = []
    parts.gate.hold_while(lambda: bool(unconfirmed))
    parts.read()
    parts.read()
    parts.reads.on_index(parts.submit_reads(), 7)
    parts.reads.execute_ready()
    parts.machine.apply([SET], NOW_MS)
    parts.member.applied = 7
    unconfirmed.append("snapshot")
    parts.reads.execute_ready()
    assert parts.outcomes == []
    unconfirmed.clear()
    parts.reads.execute_ready()
    assert parts.outcomes == [b"v", b"v"]


def test_one_tick_ends_the_reads_of_all_stages(parts: Parts) -> None:
    parts.read()
    parts.reads.on_index(parts.submit_reads(), 7)
    parts.read()
    parts.submit_reads()
    parts.read()
    parts.reads.tick(NOW_MS, NOW_MS, NO_ANSWER)
    assert parts.outcomes == []
    for _ in range(2):
        parts.reads.tick(NOW_MS + 1, NOW_MS + 1, NO_ANSWER)
    assert parts.outcomes == [NO_ANSWER] * 3
    assert parts.intake.commands == 0


def test_an_overdue_index_is_requested_again_and_its_late_answer_ignored(parts: Parts) -> None:
    parts.read()
    first = parts.submit_reads()
    parts.reads.tick(NOW_MS + RESEND_MS + 1, 0, NO_ANSWER)
    (second,) = parts.reads.take_requests()
    parts.reads.on_index(first, 0)
    parts.reads.execute_ready()
    assert parts.outcomes == []
    parts.reads.on_index(second.token, 0)
    parts.reads.execute_ready()
    assert parts.outcomes == [None]


@pytest.mark.parametrize("is_refused", [True, False])
def test_a_read_goes_through_the_log_if_the_protocol_has_no_index(parts, is_refused):
    parts.member.forwards_reads = False
    parts.read()
    token = parts.submit_reads()
    if is_refused:
        parts.reads.on_refused(token)
    else:
        parts.reads.tick(NOW_MS + RESEND_MS + 1, 0, NO_ANSWER)
    assert (parts.reads.take_requests(), parts.writes.queued) == ([], 1)


def test_a_read_goes_through_the_log_if_its_key_has_expired(parts: Parts) -> None:
    parts.machine.apply([[*SET, b"PX", b"1"]], NOW_MS - 10)
    parts.read()
    parts.reads.on_index(parts.submit_reads(), 0)
    parts.reads.execute_ready()
    parts.writes.send()
    assert (parts.outcomes, parts.proposed()) == ([], [[GET]])


def test_only_a_write_that_was_sent_times_out_as_unknown(parts: Parts) -> None:
    parts.write(SET)
    parts.write(DEL)
    parts.writes.send()
    parts.write(SET)
    assert parts.proposed() == [[SET, DEL]]
    parts.writes.time_out(NOW_MS + 1, NOW_MS + 1, NO_ANSWER)
    assert parts.outcomes == [UNKNOWN, UNKNOWN, NO_ANSWER]
    assert (parts.writes.unknown_outcomes, parts.intake.commands) == (1, 0)


def test_a_full_disk_lets_only_admitted_deletions_pass(parts: Parts) -> None:
    parts.gate.no_writes = full = NotExecuted(Reason.DISK_FULL, "full")
    parts.gate.admit_deletions(lambda command: command == DEL)
    parts.write(SET)
    parts.write(DEL)
    parts.writes.send()
    assert (parts.proposed(), parts.outcomes) == ([[DEL]], [full])


def test_a_limit_refuses_writes_from_the_next_review_until_it_ends(
    parts: Parts, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario() -> None:
        reasons = {"redis": "a peer has no room"}
        parts.gate.refuse_writes_while(lambda: reasons, exempt=lambda command: command == DEL)
        parts.gate.review()
        parts.write(SET)
        parts.write(DEL)
        assert not parts.writes.write_behind([DEL], 4, parts.outcomes.extend)
        reasons.clear()
        parts.write(SET)
        await asyncio.sleep(0.001)

    monkeypatch.setattr(availability, "REFUSAL_DELAY_S", 0)
    asyncio.run(scenario())
    parts.writes.send()
    assert parts.outcomes == [NotExecuted(Reason.UNAVAILABLE, "a peer has no room")]
    assert parts.proposed() == [[DEL, SET]]
