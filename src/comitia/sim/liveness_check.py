"""Checks liveness: after all faults are healed, the cluster must recover and stay stable.

These three invariants apply to every protocol, and no single step can violate them:

- **Liveness**: within a limit of virtual time, every client is served and all members have applied
  the same values.
- **LeaderStays**: without faults, leaders are not deposed again and again.  If a leader forgets its
  heartbeats, or any candidate can disrupt a live leader, clients are still served, a little late;
  only the frequent elections reveal the bug.
- **CatchesUp**: a lagging member catches up while clients write (`faults/lagging_member.py`).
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
"""The invariants that only a whole run can violate, and no single step."""

LIVENESS_BOUND: Final = 200
"""After healing, every client must be served within this many base timeouts (see `Plan`)."""

STEPS_BOUND: Final = 20_000
"""The most steps for the recovery; this catches livelocks in which no time passes."""
PAIR_STEPS: Final = 1500
"""The most steps for the recovery per pair of hosts, if that gives more than `STEPS_BOUND`."""

CALM: Final = 6
"""LeaderStays is checked for this many base timeouts, in one of every `CALM_SEEDS` seeds."""
CALM_SEEDS: Final = 4
CALM_CHANGES: Final = 3
"""The number of leader changes that LeaderStays tolerates as after-effects of the faults."""

LeaderView = Callable[[], View | None]
"""Returns the view of the latest leader; None while no node leads."""


def recover(sim: Simulation, latest: LeaderView, bound: int = LIVENESS_BOUND) -> None:
    """Heal all faults, and raise Violation unless the cluster then recovers within `bound` base
    timeouts.  The base timeout is the longest timer that a node sets at startup.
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
    """Return the deadline for recovery, as a step number of the simulation.  Larger clusters get
    more steps.
    """
    return sim.steps + max(STEPS_BOUND, PAIR_STEPS * len(sim.hosts) ** 2)


def _too_busy(sim: Simulation, since: int) -> str:
    return f"nodes keep each other busy, {(sim.time - since) // 1000} ms take thousands of steps"


def converged(sim: Simulation, core: Sequence[NodeId]) -> bool:
    """Return whether the cluster has recovered: every client has completed a write since the faults
    were healed, and all hosts in `core` have applied the log up to the same slot.
    """
    if not all(client.served for client in sim.clients):
        return False
    if sim.workload.alone:
        return True
    return len({sim.hosts[id].applied for id in core}) == 1


def check_leader_stability(sim: Simulation, latest: LeaderView) -> None:
    """Run on without faults, and raise Violation if the leader changes too often."""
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
