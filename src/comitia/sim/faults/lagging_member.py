"""A member returns after an absence while clients keep writing and all members cut their logs.

The member lacks more than the logs still hold, so it is sent a snapshot, and this takes as long as
the member was away.  If the others meanwhile cut their logs as if nobody needed them, they have to
send another snapshot, and so on: the member never catches up.  Clients do not notice, and once they
stop writing the problem disappears.  So it has an invariant of its own, **CatchesUp**: the state is
sent once, and later entries as a log.

To decide when to cut, hosts use the same class as on the network, `comitia.kernel.lagging_members`.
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
"""This many values are decided while the member is away, and about as many before it has a
snapshot.
"""
CATCH_UP_SLOTS: Final = 4 * MISSED_SLOTS
"""The member should have caught up after this many more values."""
MAX_SNAPSHOTS: Final = 2
"""More snapshots are too many.  The second is for a host about to cut its log at the return."""


class CatchUpScenario:
    """The end of a run in which everything else has healed."""

    def __init__(self, sim: Simulation, members: tuple[NodeId, ...], away: NodeId) -> None:
        self.sim, self.members, self.away = sim, members, away
        self.laggards = {id: LaggingMembers() for id in members}

    def play(self, last_step: int) -> None:
        """Run the scenario.  Raises Violation when the member is sent snapshot after snapshot."""
        sim, began = self.sim, self.sim.time
        sim.resume_writes(think=5)
        sim.members = [id for id in self.members if id != self.away]
        sim.injector.part(self.away)
        if not self.write(MISSED_SLOTS, last_step):
            return  # few are left to decide anything, and some of them may not hear each other
        sim.transfer = sim.time - began
        sim.injector.do_mend(sim.injector.cuts)
        before = sim.installs[self.away]
        if (
            self.write(CATCH_UP_SLOTS, last_step)
            and sim.installs[self.away] - before > MAX_SNAPSHOTS
        ):
            raise Violation(
                "CatchesUp",
                f"n{self.away} was away while {MISSED_SLOTS} slots were decided; "
                f"while {CATCH_UP_SLOTS} more were, "
                f"it was sent the whole state {sim.installs[self.away] - before} times",
            )

    def write(self, slots: int, last_step: int) -> bool:
        """Let clients write this many values; return whether they could."""
        hosts = self.sim.hosts
        until = max(hosts[id].applied for id in self.members) + slots
        while max(hosts[id].applied for id in self.members) < until:
            if self.sim.steps > last_step or not self.sim.heap:
                return False
            self.sim.run(10)
            self.compact_logs()
        return True

    def compact_logs(self) -> None:
        """Let members hear of each other, and cut their logs."""
        sim = self.sim
        now = sim.time / sim.unit  # quick: simulated logs may keep nothing behind a snapshot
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
    """Have a member come back while clients write, if the others can do without it."""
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
