"""Checks that a lagging member catches up while clients write and the others compact their logs.

The other members have already discarded log entries that the lagging member lacks, so it is sent a
snapshot.  In this scenario, the transfer takes as long as the member was disconnected.  If the
others compact their logs meanwhile without regard for it, it needs another snapshot, and so on: it
never catches up.  Clients do not notice, and the problem disappears once they stop writing.  So a
separate invariant, **CatchesUp**, requires that the member needs only one snapshot, and gets all
later entries from the log.

Simulated hosts use the same code as real hosts to decide when to compact
(`comitia.kernel.lagging_members`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from comitia.kernel import NodeId, Replica, View
from comitia.kernel.lagging_members import LaggingMembers
from comitia.sim.log_invariants import Violation
from comitia.sim.rng import Rng

if TYPE_CHECKING:
    from comitia.sim.simulation import Simulation

SNAPSHOT_EVERY: Final = 5
"""Hosts take a snapshot after this many slots."""
MISSED_SLOTS: Final = 20
"""The slots decided while the member is isolated; about as many pass while a snapshot is sent."""
CATCH_UP_SLOTS: Final = 4 * MISSED_SLOTS
"""The slots within which the member must catch up after its return."""
MAX_SNAPSHOTS: Final = 2
"""The most snapshots allowed; the second covers a compaction that began just before the return."""


class CatchUpScenario:
    """Isolates one member of a healed cluster under load, and checks that it then catches up."""

    def __init__(self, sim: Simulation, members: tuple[NodeId, ...], away: NodeId) -> None:
        self.sim, self.members, self.away = sim, members, away
        self.laggards = {id: LaggingMembers() for id in members}

    def play(self, last_step: int) -> None:
        """Isolate one member while clients write, then reconnect it.  Raises Violation if that
        member needs too many snapshots to catch up.
        """
        sim, began = self.sim, self.sim.time
        sim.resume_writes(think=5)
        sim.members = [id for id in self.members if id != self.away]
        sim.injector.part(self.away)
        if not self.write(MISSED_SLOTS, last_step):
            return  # the remaining members cannot decide anything, so there is nothing to check
        sim.transfer = sim.time - began
        sim.injector.do_mend(sim.injector.cuts)
        before = sim.installs[self.away]
        if (
            self.write(CATCH_UP_SLOTS, last_step, unless=self.has_caught_up)
            and sim.installs[self.away] - before > MAX_SNAPSHOTS
        ):
            raise Violation(
                "CatchesUp",
                f"n{self.away} was away while {MISSED_SLOTS} slots were decided; "
                f"while {CATCH_UP_SLOTS} more were, "
                f"it was sent the whole state {sim.installs[self.away] - before} times",
            )

    def has_caught_up(self) -> bool:
        """Return whether the member has applied more than any other's snapshot covers.

        Snapshots after that do not count: a simulated log may keep no entries, so that even a
        member which lacks only those in flight needs one.
        """
        hosts = self.sim.hosts
        others = (hosts[id].newest for id in self.members if id != self.away)
        return hosts[self.away].applied > max(others)

    def write(self, slots: int, last_step: int, unless: Callable[[], bool] = lambda: False) -> bool:
        """Run until `slots` more slots are applied, or `unless()` is true; return False if the
        cluster stalls first.
        """
        hosts = self.sim.hosts
        until = max(hosts[id].applied for id in self.members) + slots
        while max(hosts[id].applied for id in self.members) < until and not unless():
            if self.sim.steps > last_step or not self.sim.heap:
                return False
            self.sim.run(10)
            self.compact_logs()
        return True

    def compact_logs(self) -> None:
        """Simulate the hosts' decisions to compact their logs.  First tell each host how far its
        peers have applied the log.  Then begin a snapshot on each host that has applied enough
        entries since its previous snapshot, unless that host knows of a lagging peer.
        """
        sim = self.sim
        now = sim.time / sim.unit  # a fast clock: simulated logs may keep no entries
        for id in self.members:
            host, laggards = sim.hosts[id], self.laggards[id]
            for peer in self.members:
                if self.away not in (id, peer) or not sim.injector.pairs:
                    laggards.heard(peer, sim.hosts[peer].applied, host.applied, now, host.newest)
            long = host.applied - host.newest >= SNAPSHOT_EVERY
            if long and host.node is not None and host.saving is None and not laggards.behind:
                sim.save(host)
                sim.injector.save_later(host)


def check_catch_up(sim: Simulation, latest: Callable[[], View | None], last_step: int) -> None:
    """Isolate a random follower while clients write, then reconnect it and check that it catches
    up.  The check is skipped unless the other members form a quorum without that follower.
    """
    view = latest()
    if view is None or view.leader is None or sim.liars:
        return
    members = tuple(
        id
        for id in sorted(sim.members)
        if id in view.voters and isinstance(node := sim.hosts[id].node, Replica) and not node.keeps
    )
    others = [id for id in members if id != view.leader]
    if len(others) >= (view.quorum or len(view.voters) // 2 + 1):
        CatchUpScenario(sim, members, Rng(sim.seed, "away").choose(others)).play(last_step)
