"""After the chaos everything heals: the cluster must serve all clients and agree, and then stay
calm.

Three invariants of every protocol, none of which a single step can break:

- **Liveness**: within a limit of virtual time every client is served and all members have applied
  the same values.
- **LeaderStays**: when all faults are over, leaders are not deposed time and again.  With a
  leader that forgets its heartbeats, or voters that any candidate can turn away from a leader they
  hear, clients are served all the same, a little late: only the succession of leaders shows it.
- **CatchesUp**: a member that was away catches up while clients write; see
`faults/lagging_member.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from comitia.kernel import NodeId, View
from comitia.sim.faults.kinds import CHANGES
from comitia.sim.faults.lagging_member import check_catch_up
from comitia.sim.log_invariants import Violation
from comitia.sim.simulation import Simulation

LIVENESS_INVARIANTS: Final = ("Liveness", "LeaderStays", "CatchesUp")
"""Invariants that only a whole run can break: no single part of its tape is the reason."""

LIVENESS_BOUND: Final = 200
"""After healing, every client must be served within this many times the cluster's patience."""

STEPS_BOUND: Final = 20_000
"""And within this many steps, for clusters that are busy without time passing; ..."""
PAIR_STEPS: Final = 1500
"""... or this many for each pair of hosts, where all hosts talk to each other."""

CALM: Final = 6
"""LeaderStays is watched for this many times the cluster's patience, in one of CALM_SEEDS seeds."""
CALM_SEEDS: Final = 4
CALM_CHANGES: Final = 3
"""This many elections may still follow from earlier events."""

LeaderView = Callable[[], View | None]
"""Returns the view of the latest leader; None while no node leads."""


def recover(sim: Simulation, latest: LeaderView, bound: int = LIVENESS_BOUND) -> None:
    """End the chaos and check that the cluster recovers, within `bound` times its patience.

    Raises Violation when it does not.
    """
    core, since = sim.injector.heal(), sim.time
    last, changes = _last_step(sim), not set(CHANGES).isdisjoint(sim.plan.faults)
    while sim.time - since <= bound * 1000 * sim.unit and sim.steps <= last:
        sim.run(20)
        if changes and (view := latest()) is not None:
            members = (*view.voters, *view.learners)
            core = [id for id in members if id not in sim.injector.dead | sim.liars]
        sim.members = core
        if converged(sim, core):
            if sim.seed % CALM_SEEDS == 0 and not sim.workload.alone:
                check_leader_stability(sim, latest)
            elif sim.seed % CALM_SEEDS == 1 and not sim.workload.alone:
                check_catch_up(sim, latest, _last_step(sim))
            return
        if not sim.heap:
            break
    waiting = [f"{c.op.f} of client {c.process}" for c in sim.clients if c.op is not None]
    applied = ", ".join(
        f"n{host.id} {'is dead' if host.node is None else f'has applied {host.applied}'}"
        for host in sim.hosts.values()
    )
    busy = f"{_too_busy(sim, since)}; " if sim.steps > last else ""
    raise Violation(
        "Liveness",
        f"{busy}{(sim.time - since) // 1000} ms after everything healed, still open: "
        f"{', '.join(waiting) or 'nothing'}; {applied}",
    )


def _last_step(sim: Simulation) -> int:
    """Return the step by which a cluster that makes progress must have recovered."""
    return sim.steps + max(STEPS_BOUND, PAIR_STEPS * len(sim.hosts) ** 2)


def _too_busy(sim: Simulation, since: int) -> str:
    return f"nodes keep each other busy, {(sim.time - since) // 1000} ms take thousands of steps"


def converged(sim: Simulation, core: Sequence[NodeId]) -> bool:
    """Return whether every client has written since, and the hosts of `core` have applied it."""
    if not all(client.served for client in sim.clients):
        return False
    if sim.workload.alone:
        return True
    return len({sim.hosts[id].applied for id in core}) == 1


def check_leader_stability(sim: Simulation, latest: LeaderView) -> None:
    """Let time pass without faults.  Raises Violation when leaders come and go."""
    since, epochs, leaders, last = sim.time, set[int](), list[str](), _last_step(sim)
    while sim.heap and sim.time - since < CALM * 1000 * sim.unit:
        sim.run(20)
        if sim.steps > last:
            raise Violation("Liveness", f"{_too_busy(sim, since)}, though nothing is wrong")
        view = latest()
        if view is not None and view.epoch not in epochs:
            epochs.add(view.epoch)
            leaders.append(f"n{view.leader} in {view.epoch}")
    if len(leaders) > 1 + CALM_CHANGES:
        raise Violation(
            "LeaderStays",
            f"nothing is wrong, but within {(sim.time - since) // 1000} ms there led "
            f"{', '.join(leaders)}",
        )
