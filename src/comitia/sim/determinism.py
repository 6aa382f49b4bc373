"""Checks that a seed always gives the same run, before an invariant is blamed for a failure.

Simulation requires nodes whose steps depend only on their attributes and their input.  A node that
mutates a list in place, draws its own random numbers or reads the real time will sooner or later
violate some unrelated invariant.  So a failing seed is run twice more, with the node contract
checked at every step, and the two runs are compared step by step.  `Settings.twice` does this for
all seeds.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, NamedTuple

from comitia.history.trace import plain, short
from comitia.kernel import Node, Protocol
from comitia.kernel.node_attributes import attributes_of
from comitia.kernel.node_contract import seal
from comitia.sim.host import STEP, Host
from comitia.sim.replay.tape import Input, Recording
from comitia.sim.run import Failure, Outcome, Settings, build, run_to_end, simulate

DETERMINISM = "Determinism"
LAWS = ("LawOfValues", "Codec", "Timers", DETERMINISM)
"""The rules of the node contract; a failure names one of these if it is the real cause."""

BECAUSE = (
    "a step may depend on nothing but the node's attributes and its input: not on random "
    "numbers, a clock, the order of a set, or anything outside"
)


class StepSnapshot(NamedTuple):
    """The input of one step, and the node's attributes and outputs after it."""

    input: Input
    host: int
    kind: str
    state: dict[str, Any]
    said: tuple[Any, ...]


class StepRecording(Recording):
    """A simulation that records its inputs, and also keeps a copy of the acting node's attributes
    after every step.
    """

    def __init__(self, *arguments: Any) -> None:
        self.noted: list[StepSnapshot] = []
        super().__init__(*arguments)

    def check_step(self, host: Host, node: Node) -> None:
        state, said = attributes_of(node), tuple(w for w in host.outputs if w[0] != STEP)
        self.noted.append(StepSnapshot(self.tape[-1], host.id, type(node).__name__, state, said))
        super().check_step(host, node)


def simulate_checked(protocol: Protocol, seed: int, settings: Settings) -> Outcome:
    """Simulate the run that `seed` determines.  If it fails, or if `settings.twice` is set, also
    check that the run is deterministic.
    """
    outcome = simulate(protocol, seed, settings)
    failure = outcome.failure
    if failure is None and not settings.twice:
        return outcome
    if failure is not None and failure.promise in LAWS:
        return outcome
    return replace(outcome, failure=_cause(protocol, seed, settings, failure) or failure)


def _cause(
    protocol: Protocol, seed: int, settings: Settings, failure: Failure | None
) -> Failure | None:
    """Rerun `seed` twice; return a failure if it violates the node contract or the runs differ."""
    runs = []
    for _ in range(2):
        run = build(protocol, seed, settings, StepRecording)
        assert isinstance(run, StepRecording)
        run.laws = True
        violation = run_to_end(protocol, run, settings)
        if violation is not None and violation.promise in LAWS:
            return Failure(seed, violation.promise, violation.text, run.steps)
        runs.append((run, violation))
    (first, one), (second, other) = runs
    for number, (a, b) in enumerate(zip(first.noted, second.noted, strict=False), 1):
        if said := _difference(a, b):
            return Failure(seed, DETERMINISM, f"{said}; {BECAUSE}", number)
    invariants = {found and found.promise for found in (failure, one, other)}
    if len(invariants) > 1:
        said = " and ".join(sorted(f"broke {name}" if name else "held" for name in invariants))
        return Failure(seed, DETERMINISM, f"the same seed {said}; {BECAUSE}", first.steps)
    return None


def _difference(one: StepSnapshot, other: StepSnapshot) -> str:
    """Describe how the same step differs between two runs; empty if it does not."""
    after = f"after {one.input.name} {_short_text(one.input.arguments)}"
    for name in {**one.state, **other.state}:
        a, b = one.state.get(name), other.state.get(name)
        if a != b and not callable(a) and seal(a) != seal(b):
            where = f"{one.kind}.{name} of n{one.host}"
            return (
                f"{where} is {_short_text(a)} in one run and {_short_text(b)} in the next, {after}"
            )
    if one.said != other.said:
        return (
            f"n{one.host} ({one.kind}) says one thing in one run and another in the next, {after}"
        )
    return ""


def _short_text(value: Any) -> str:
    return short(plain(value))
