"""Turns a failing seed into a shrunk counterexample, as text for people and as a trace."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

import msgspec

from comitia.history.trace import Header, TraceEvent, plain, short
from comitia.kernel import Protocol
from comitia.kernel.protocol import plain_view
from comitia.sim.cluster import Cluster
from comitia.sim.determinism import DETERMINISM, LAWS
from comitia.sim.faults.injector import FAULTS_OVER
from comitia.sim.liveness_check import LIVENESS_BOUND, LIVENESS_INVARIANTS
from comitia.sim.replay.liveness_replay import HealingReplay
from comitia.sim.replay.replayer import Replay
from comitia.sim.replay.shrink import Shrinker, is_first_start
from comitia.sim.replay.tape import Input, Recording
from comitia.sim.run import Failure, Settings, build, latest_leader, run_to_end, simulate
from comitia.sim.tracing import TracedReplay

TAIL = 25
"""The most steps of a counterexample that are printed; the trace has all of them."""

RECOVERY_TRIALS = tuple(
    (bound, attempts, variation)
    for bound, attempts in ((20, 3_000), (LIVENESS_BOUND, 300))
    for variation in range(4)
)
"""The attempts to shrink a liveness failure, as (recovery bound, replays, variation).

Most clusters that fail to recover within the whole bound also fail within a tenth of it, which is
ten times faster to run, so that is tried first.
"""

Defaults = Mapping[str, Mapping[str, Any]]
"""By the name of a record's class: the declared defaults of its fields, as a trace holds them."""


@dataclass(frozen=True)
class ShrunkFailure:
    """A failure with the shortest counterexample that shrinking has found."""

    failure: Failure
    settings: Settings
    """The settings with which `failure.seed` fails; for a liveness failure, narrowed ones."""
    steps: int
    """The number of inputs that remain after shrinking, without the nodes' first starts."""
    header: Header
    events: list[TraceEvent]
    healed: int | None = None
    """For a liveness failure: the index in `events` at which all faults were healed."""
    defaults: Defaults = field(default_factory=dict)
    has_view: bool = True
    """Whether the protocol has a view; if not, each step is shown with its changed attributes."""

    def __str__(self) -> str:
        return "\n".join(self.lines())

    def lines(self) -> Iterator[str]:
        """Yield the counterexample as text: the failure, then a line per step with its changes."""
        failure = self.failure
        yield f"{failure.promise} is broken by seed {failure.seed}, after {failure.step} steps"
        if not self.events:
            yield f"  {failure.text}"
            yield f"replay:  {self.header.replay}"
            return
        given = [event for event in self.events if event.kind == "start" and not event.text]
        if self.healed is not None or self.header.promise not in LIVENESS_INVARIANTS:
            yield f"shrunk to {self.steps} steps:"
        yield f"  started: {' '.join(sorted(f'n{event.node}' for event in given))}"
        shown = list(self._event_lines(self.events[: self.healed]))
        hidden = max(0, len(shown) - TAIL) if self.steps > TAIL else 0
        if hidden:
            yield f"  ... {hidden} earlier steps are in the trace"
        yield from shown[hidden:]
        if self.healed is not None:
            after = list(self._event_lines(self.events[self.healed : -1]))
            yield "  then everything heals, and the cluster should recover:"
            yield from after[: max(0, TAIL - len(shown))]
            yield f"  ... {len(after)} steps from there are in the trace"
        if self.header.promise in LIVENESS_INVARIANTS:
            yield f"  {failure.text}"
        yield f"replay:  {self.header.replay}"

    def _event_lines(self, events: list[TraceEvent]) -> Iterator[str]:
        """Yield a line of text for each of `events`.  Skip events whose kind is in `HIDDEN`, and
        the event that starts each node for the first time.
        """
        for event in events:
            if event.kind not in HIDDEN and (event.kind != "start" or event.text):
                changes = event.view if self.has_view else event.patch
                if event.kind == "violation":
                    changes = None  # its text says what has changed
                yield _line(event, changes or {}, self.defaults)


def explain(
    protocol: Protocol, failure: Failure, settings: Settings, elsewhere: int = 0
) -> ShrunkFailure:
    """Rerun the seed of `failure`, record its inputs, and shrink them to a counterexample.

    If the counterexample is still long, up to `elsewhere` further seeds are searched for a shorter
    run that violates the same invariant, since most bugs can also show in a few steps.
    """
    shown = _shrink_failure(protocol, failure, settings)
    seeds = iter(range(failure.seed + 1, failure.seed + 1 + elsewhere))
    while shown.steps > TAIL and shown.failure.promise not in LIVENESS_INVARIANTS:
        found = _shorter(protocol, shown.failure, settings, seeds)
        if found is None:
            break
        again = _shrink_failure(protocol, *found)
        if again.steps < shown.steps:
            shown = again
    return shown


def _shorter(
    protocol: Protocol, failure: Failure, settings: Settings, seeds: Iterator[int]
) -> tuple[Failure, Settings] | None:
    fewer = replace(settings, steps=max(1, failure.step // 2))
    for seed in seeds:
        found = simulate(protocol, seed, replace(fewer, liveness=False)).failure
        if found is not None and found.promise == failure.promise:
            return found, fewer
    return None


def _shrink_failure(protocol: Protocol, failure: Failure, settings: Settings) -> ShrunkFailure:
    if failure.promise == DETERMINISM:
        return _without_trace(protocol, failure, settings)
    whole = failure.promise in LIVENESS_INVARIANTS
    if whole:
        failure, settings = narrow(protocol, failure, settings)
    recording = build(protocol, failure.seed, settings, Recording)
    assert isinstance(recording, Recording)
    recording.laws = failure.promise in LAWS
    found = run_to_end(protocol, recording, settings)
    assert found is not None and found.promise == failure.promise, "the same seed, the same run"
    tape, after = recording.tape, list[Input]()
    if whole:
        tape, after, text = _unrecovered(protocol, recording, failure)
        failure = replace(failure, text=text)
    else:
        shrinker = Shrinker(partial(_replay, recording, Replay), failure.promise)
        if shrinker.fails(tape) is None:  # the cause is not among the recorded inputs
            return _without_trace(protocol, failure, settings)
        tape = shrinker.shrink(tape)
    traced: TracedReplay = _replay(recording, partial(TracedReplay, view=protocol.view))
    violation = traced.play(tape)
    healed = len(traced.told) if after else None
    if violation is not None:
        failure = replace(failure, text=violation.text)
    elif after:
        traced.play(after)
        traced.record("violation", text=f"{failure.promise}: {failure.text}")
    steps = sum(not is_first_start(input, index, tape) for index, input in enumerate(tape))
    header = _header(protocol, failure, settings, traced)
    defaults = _defaults(input.arguments for input in (*tape, *after))
    has_view = protocol.view is not plain_view
    return ShrunkFailure(failure, settings, steps, header, traced.told, healed, defaults, has_view)


def _without_trace(protocol: Protocol, failure: Failure, settings: Settings) -> ShrunkFailure:
    """Return a report of `failure` that has no step-by-step trace.  This is used when the failing
    run is nondeterministic or cannot be replayed.
    """
    header = Header(
        protocol=protocol.name,
        source="simulator",
        nodes=(),
        seed=failure.seed,
        settings=settings.as_dict(),
        replay=settings.command(protocol.name, f"--seed {failure.seed}"),
        promise=failure.promise,
    )
    return ShrunkFailure(failure, settings, 0, header, [])


def _unrecovered(
    protocol: Protocol, recording: Recording, failure: Failure
) -> tuple[list[Input], list[Input], str]:
    """Shrink the recording of a run in which the cluster did not recover after its faults were
    healed.  Return (the inputs before the healing, the inputs after it, the failure message).

    If no replay reproduces the failure, the first list is the whole recording and the second is
    empty.
    """
    tape, promise = recording.tape, failure.promise
    (end,) = (index for index, input in enumerate(tape) if input.arguments == ("heal", FAULTS_OVER))
    latest = partial(partial, latest_leader, protocol)
    for bound, attempts, variation in RECOVERY_TRIALS:
        shrinker = Shrinker(
            partial(HealingReplay, recording, latest, bound, variation), promise, attempts
        )
        if shrinker.fails(tape[:end]) is None:
            continue
        shorter = shrinker.shrink(tape[:end])
        whole = HealingReplay(recording, latest, LIVENESS_BOUND, variation)
        violation = whole.play(shorter)
        if violation is not None and violation.promise == promise:
            return shorter, whole.sim.tape, violation.text
    return tape, [], failure.text


def record(protocol: Protocol, seed: int, settings: Settings) -> tuple[Header, list[TraceEvent]]:
    """Simulate the run that `seed` determines, and return its whole trace, whether the run fails or
    not.
    """
    recording = build(protocol, seed, settings, Recording)
    assert isinstance(recording, Recording)
    violation = run_to_end(protocol, recording, settings)
    traced: TracedReplay = _replay(recording, partial(TracedReplay, view=protocol.view))
    replayed = traced.play(recording.tape)
    assert violation is None or violation.promise in LIVENESS_INVARIANTS or replayed is not None
    promise = violation.promise if violation else ""
    return _header(protocol, Failure(seed, promise, "", 0), settings, traced), traced.told


def narrow(protocol: Protocol, failure: Failure, settings: Settings) -> tuple[Failure, Settings]:
    """Reduce the nodes, faults, clients and steps in `settings` as long as the seed still violates
    the same invariant.  Return (the failure under the reduced settings, those settings).

    This is for failures that can only be reproduced by a whole simulation, such as a cluster that
    never recovers.
    """

    def proposals() -> Iterator[Settings]:
        if not settings.liars:  # with fewer nodes, too many might be Byzantine
            yield from (replace(settings, nodes=few) for few in range(1, settings.nodes or 6))
        for fault in settings.faults:
            yield replace(settings, faults=tuple(f for f in settings.faults if f != fault))
        if settings.clients != 1:
            yield replace(settings, clients=1)
        fewer = settings.steps // 2
        while fewer:
            yield replace(settings, steps=settings.steps - fewer)
            fewer //= 2
        for name in settings.options:
            rest = {kept: value for kept, value in settings.options.items() if kept != name}
            yield replace(settings, options=rest)

    progress = True
    while progress:
        progress = False
        for proposal in proposals():  # each attempt starts from the settings of the last success
            again = simulate(protocol, failure.seed, proposal).failure
            if again is not None and again.promise == failure.promise:
                failure, settings, progress = again, proposal, True
    return failure, settings


def _replay(recording: Recording, kind: Callable[..., Cluster]) -> Any:
    replay = kind(
        list(recording.hosts),
        recording.make,
        [type(promise)() for promise in recording.monitor.invariants],
        recording.workload,
        recording.liars,
    )
    replay.laws, replay.codec = recording.laws, recording.codec
    return replay


def _header(protocol: Protocol, failure: Failure, settings: Settings, replay: Replay) -> Header:
    return Header(
        protocol=protocol.name,
        source="simulator",
        nodes=tuple(replay.hosts),
        seed=failure.seed,
        settings=settings.as_dict(),
        replay=settings.command(protocol.name, f"--seed {failure.seed}"),
        promise=failure.promise,
    )


HIDDEN = frozenset({"send", "sync", "note", "heal", "partition"})
"""The kinds of events that the printed counterexample omits; a message shows where it arrives."""
OPERATIONS = frozenset({"invoke", "ok", "fail", "info"})
"""Events of clients, whose operations may lack a key, a value or a result."""


def _line(event: TraceEvent, changes: Mapping[str, Any], defaults: Defaults) -> str:
    where = f"n{event.node}" if event.node else ""
    who = f" from n{event.peer}" if event.peer else ""
    shown = event.what
    if event.kind in OPERATIONS:
        shown = {name: value for name, value in shown.items() if value not in (None, "")}
    what = "" if shown is None else " " + short(_brief(shown, defaults))
    text = f"{event.t / 1000:10.1f} ms  {where:3} {event.kind}{who}{what} {event.text}".rstrip()
    changed = " ".join(f"{name}={short(value)}" for name, value in changes.items())
    return text + (f"  => {changed}" if changed else "")


def _brief(value: Any, defaults: Defaults) -> Any:
    """Return a shortened copy of the JSON-like `value`: at any depth, omit the fields that equal
    their default.  `defaults` gives the default field values for each record type.
    """
    match value:
        case dict():
            usual = defaults.get(str(value.get("type")), {})
            return {
                name: _brief(item, defaults)
                for name, item in value.items()
                if name not in usual or repr(item) != repr(usual[name])  # 0 is not False
            }
        case list():
            return [_brief(item, defaults) for item in value]
    return value


def _defaults(values: Iterable[Any]) -> Defaults:
    """Return the default field values of each struct class that occurs in `values`, by class
    name."""
    found: dict[str, dict[str, Any]] = {}
    waiting = list(values)
    while waiting:
        value = waiting.pop()
        if isinstance(value, tuple | frozenset):
            waiting += value
        elif isinstance(value, msgspec.Struct):
            waiting += msgspec.structs.astuple(value)
            # The defaults belong to the last fields.
            declared = zip(
                value.__struct_fields__[::-1], value.__struct_defaults__[::-1], strict=False
            )
            found[type(value).__name__] = {name: plain(default) for name, default in declared}
    return found
