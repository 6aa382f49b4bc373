"""Trials that hand a solution to Comitia's simulator and to its model checker."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from comitia.check import Limits, Outcome, WrongModel, breadth_first, space_of
from comitia.check.trace_export import trace_of
from comitia.kernel import Model, Protocol
from comitia.lab.stage import BOUNDED, Finding, Remark, Solution, Trial
from comitia.lab.watchdog import EndlessLoop
from comitia.sim.determinism import simulate_checked
from comitia.sim.faults.kinds import NETWORK
from comitia.sim.replay.failure_report import explain
from comitia.sim.run import Settings

FAULTS: Final = (*NETWORK, "crash", "blackout", "minority", "pause", "batch", "sync", "torn")
"""The faults that the papers allow; damaged disks and operators are no part of a lab."""


def simulator_trial(seeds: int) -> Trial:
    """Return a trial that simulates `seeds` seeds with clients and all `FAULTS`.

    It checks only safety.  The simulator scales its deadlines by a node's first timers, which says
    nothing about a node that counts ticks; the random scenarios end with a check of progress.
    """

    def run(solution: Solution) -> Finding | None:
        settings = Settings(FAULTS, liveness=False, target=f"{solution.path.name}:PROTOCOL")
        for seed in range(seeds):
            if failure := simulate_checked(solution.protocol, seed, settings).failure:
                if EndlessLoop.__name__ in failure.text:  # each replay would take a second
                    return Finding(failure.invariant, failure.text)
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
            try:
                report = breadth_first(space_of(model, codec=protocol.codec), Limits(states=states))
            except WrongModel as limit:  # such as a random choice among too many options
                return Remark("unsearched", str(limit))
            rule = "NoError" if report.property.endswith(" works") else report.property
            if report.outcome == Outcome.CUT:
                depths.append(report.depth - 2)  # it counts states, and its last level is partial
            elif report.outcome == Outcome.BROKEN and report.counterexample is None:
                return Finding(rule, report.reason)
            elif report.outcome == Outcome.BROKEN:
                header, events = trace_of(
                    report.counterexample, protocol.name, rule, view=protocol.view
                )
                return Finding(rule, report.reason, header, events, shortest=True)
        return Remark(BOUNDED, str(min(depths))) if depths else None

    return Trial("model_checker", run)
