"""Trials that hand a solution to Comitia's simulator and to its model checker."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from comitia.check import Limits, Outcome, breadth_first, space_of
from comitia.check.trace_export import trace_of
from comitia.kernel import Model, Protocol
from comitia.lab.stage import Finding, Remark, Solution, Trial
from comitia.sim.determinism import simulate_checked
from comitia.sim.faults.kinds import NETWORK
from comitia.sim.replay.failure_report import explain
from comitia.sim.run import Settings

FAULTS: Final = (*NETWORK, "crash", "blackout", "minority", "pause", "batch", "sync", "torn")
"""The faults that the papers allow; damaged disks and operators are no part of a lab."""


def simulator_trial(seeds: int) -> Trial:
    """Return a trial that simulates `seeds` seeds with clients and all `FAULTS`."""

    def run(solution: Solution) -> Finding | None:
        settings = Settings(faults=FAULTS, target=f"{solution.path.name}:PROTOCOL")
        for seed in range(seeds):
            if failure := simulate_checked(solution.protocol, seed, settings).failure:
                shrunk = explain(solution.protocol, failure, settings)
                rule, detail = shrunk.failure.invariant, shrunk.failure.text
                return Finding(rule, detail, shrunk.header, shrunk.events, shortest=True)
        return None

    return Trial("simulator", run)


def search_trial(models_of: Callable[[Protocol], Iterable[Model]], states: int) -> Trial:
    """Return a trial that searches each model breadth first, up to `states` states.

    The limit counts states and not seconds, so that every machine gives the same verdict.
    """

    def run(solution: Solution) -> Finding | Remark | None:
        protocol, depths = solution.protocol, []
        for model in models_of(protocol):
            report = breadth_first(space_of(model, codec=protocol.codec), Limits(states=states))
            if report.outcome == Outcome.CUT:
                depths.append(report.depth - 2)  # it counts states, and its last level is partial
            elif report.outcome == Outcome.BROKEN and report.counterexample is None:
                return Finding(report.property, report.reason)
            elif report.outcome == Outcome.BROKEN:
                header, events = trace_of(
                    report.counterexample, protocol.name, report.property, view=protocol.view
                )
                return Finding(report.property, report.reason, header, events, shortest=True)
        return Remark("bounded", str(min(depths))) if depths else None

    return Trial("model_checker", run)
