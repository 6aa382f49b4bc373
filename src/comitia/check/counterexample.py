"""Counterexamples of a `Model`: each step with its event, its state changes and its messages."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import UNSET

from comitia._deprecated.members import old_members
from comitia.check.nodes.local_states import DOWN, NodeEvent, StepResult
from comitia.check.nodes.output_recorder import Choice, Envelope
from comitia.check.reductions.symmetry import NotSymmetric
from comitia.check.state_encoding import alike
from comitia.check.state_space import State, Violation
from comitia.kernel import Log, Node, NodeId

if TYPE_CHECKING:
    from comitia.check.nodes.move_cache import Move
    from comitia.check.nodes.world import World


@dataclass(frozen=True)
class TraceStep:
    """One step of a counterexample: the event that a node handles, and all its effects."""

    node: NodeId
    kind: str
    """The kind of event: start, deliver, timer, request, crash, stop or lose."""
    what: Any
    """The `Envelope` that arrived or was lost, the name of the timer, or the request; for a crash
    in the middle of a step, (kind, what) of that step and the attributes that reached the disk.
    """
    sent: tuple[tuple[NodeId, Envelope], ...]
    ends: tuple[tuple[Any, ...], ...]
    """The outputs to clients: ("deliver", node, slot, value), ("answer", node, request, result)."""
    before: Node | None
    after: Node | None
    error: str = ""
    choices: tuple[Choice, ...] = ()

    def changes(self) -> list[tuple[str, Any, Any]]:
        """Return (attribute, before, after) for all attributes that the step changed; UNSET
        stands for an attribute that does not exist.
        """
        if self.before is None or self.after is None:
            return []
        old, new = self.before, self.after  # `getattr` finds the defaults of the class too
        both = [(k, getattr(old, k, UNSET), getattr(new, k, UNSET)) for k in vars(new) | vars(old)]
        return [(k, a, b) for k, a, b in both if a != b or not alike(a, b)]

    def __str__(self) -> str:
        parts = [f"n{self.node} {self._describe_event()}"]
        parts += [f"chooses {_short(options[taken])}" for options, taken in self.choices]
        parts += [f"{k}: {_short(a)} -> {_short(b)}" for k, a, b in self.changes()]
        receivers: dict[Envelope, list[str]] = {}
        for to, envelope in self.sent:
            receivers.setdefault(envelope, []).append(f"n{to}")
        parts += [f"sends {_short(e.message)} to {' '.join(to)}" for e, to in receivers.items()]
        parts += [f"{hook}s {', '.join(map(_short, what))}" for hook, _, *what in self.ends]
        if self.error:
            parts.append(f"fails: {self.error}")
        return "; ".join(parts)

    def _describe_event(self) -> str:
        match self.kind, self.what:
            case "start", _:
                return "starts"
            case "deliver", Envelope(src, message):
                return f"gets {_short(message)} from n{src}"
            case "lose", Envelope(src, message):
                return f"never gets {_short(message)} from n{src}"
            case "timer", name:
                return f"timer {name} fires"
            case "request", request:
                return f"is asked {_short(request)}"
            case "crash", None:
                return "crashes and starts again"
            case "crash", (kind, what, written):
                inner = TraceStep(self.node, kind, what, (), (), None, None)._describe_event()
                disk = f"when the disk has only {', '.join(written)}" if written else ""
                return f"{inner}, crashes {disk or 'before the disk has it'}, and starts again"
            case kind, _:
                assert kind == "stop"
                return "dies"


def _short(value: Any) -> str:
    text = show(value)
    return text if len(text) <= 120 else f"{text[:117]}..."


def show(value: Any, top: bool = True) -> str:
    """Format `value` as readable text, with sets and maps sorted.

    If `value` is a record (a msgspec struct) and `top` is true, its field names are shown.  Nested
    records show only their values.
    """
    match value:
        case msgspec.Struct():
            fields = [(name, show(getattr(value, name), False)) for name in value.__struct_fields__]
            inside = ", ".join(f"{name}={text}" if top else text for name, text in fields)
            return f"{type(value).__name__}({inside})"
        case frozenset():
            return f"{{{', '.join(sorted(show(item, False) for item in value))}}}"
        case tuple():
            return f"({', '.join(show(item, False) for item in value)})"
        case Mapping():
            pairs = sorted(f"{show(k, False)}: {show(v, False)}" for k, v in value.items())
            return f"{{{', '.join(pairs)}}}"
        case Log():
            items = ", ".join(show(item, False) for item in value)
            return f"[{value.first}: {items}]" if len(value) else f"[{value.first}:]"
        case _:
            return repr(value)


@old_members("beats")
@dataclass(frozen=True)
class Counterexample:
    """A run from an initial state that violates a property; the text `broken` describes the
    violation.

    For an infinite run, `again` is the index of the step at which its cycle begins.
    """

    steps: tuple[TraceStep, ...] = ()
    broken: str = ""
    again: int | None = None

    def __str__(self) -> str:
        lines = []
        for number, step in enumerate(self.steps):
            if number == self.again:
                lines.append("  -- from here on, for ever --")
            lines.append(f"{number:3}  {step}")
        return "\n".join([*lines, f"     {self.broken}"] if self.broken else lines)

    def __len__(self) -> int:
        return len(self.steps)


def build_counterexample(
    world: World, path: Sequence[State], violation: Violation, again: int | None = None
) -> Counterexample:
    """Return the counterexample for `violation`, by replaying the steps between the states of
    `path`.

    For an infinite run, the cycle begins with the step that leads to `path[again]`.
    """
    broken = f"{violation.property}: {violation.reason}"
    if not path:
        return Counterexample(tuple(_starts(world, world.tried)), broken)
    starts, prefix, state = next(
        it for it in world.openings() if world.representative(it.state) == path[0]
    )
    steps = _starts(world, starts) + [_step_of_move(world, *step) for step in prefix]
    prefix_length = len(steps)
    for target in path[1:]:
        # With symmetry reduction, `path` holds representatives: find a real run that matches.
        for index, move, after in world.steps(state):
            if after is not None and world.representative(after) == target:
                steps.append(_step_of_move(world, state, index, move))
                state = after
                break
        else:
            assert world.symmetric, "the path is no run of this model"
            raise NotSymmetric("the nodes of its `symmetry` do not behave alike")
    if violation.action is not None:
        steps.append(_violating_step(world, path[-1], state, violation))
    # The starts and the prologue come first, and no further step leads to path[0].
    return Counterexample(
        tuple(steps), broken, None if again is None else prefix_length + again - 1
    )


def _violating_step(world: World, last: State, state: State, violation: Violation) -> TraceStep:
    """Return the step from `state` that causes `violation`.

    `last` is the state in which the search found the violation.  It equals `state`, except that
    symmetry reduction may have permuted the nodes.
    """
    assert violation.action is not None
    if last == state:
        index, move, _ = world.steps(state)[violation.action]
        return _step_of_move(world, state, index, move)
    for index, move, after in world.steps(state):
        if after is None:
            return _step_of_move(world, state, index, move)
    raise NotSymmetric("its invariants tell apart the nodes of its `symmetry`")


def _starts(world: World, events: Sequence[NodeEvent]) -> list[TraceStep]:
    steps = []
    for index, (space, event) in enumerate(zip(world.spaces, events, strict=True)):
        step = space.start(event.chosen)
        node = space.nodes[space.locals.values[step.local].value_id]
        steps.append(_trace_step(world, index, event, step, None, node))
    return steps


def _step_of_move(world: World, state: State, index: int, move: Move) -> TraceStep:
    space = world.spaces[index]
    local = space.seats.values[world.seats(state)[index]].local
    before = space.nodes[space.locals.values[local].value_id]
    if move.event.kind == "lose":
        nothing = StepResult(local, (), (), (), 0, True, "")
        return _trace_step(world, index, move.event, nothing, before, before)
    step = space.step(local, move.event)
    value_id = space.locals.values[step.local].value_id
    after = None if value_id == DOWN else space.nodes[value_id]
    if move.event.kind == "crash" and move.event.what is not None:  # its choices come first
        step = step._replace(choices=space.step(local, move.event.what).choices + step.choices)
    return _trace_step(world, index, move.event, step, before, after)


def _trace_step(
    world: World,
    index: int,
    event: NodeEvent,
    step: StepResult,
    before: Node | None,
    after: Node | None,
) -> TraceStep:
    envelopes = world.envelopes.values
    sent = tuple((to, envelopes[number]) for to, number in step.sent)
    what = _what(world, index, event)
    return TraceStep(
        world.ids[index], event.kind, what, sent, step.ends, before, after, step.error, step.choices
    )


def _what(world: World, index: int, event: NodeEvent) -> Any:
    match event.kind:
        case "deliver" | "lose":
            return world.envelopes.values[event.what]
        case "request":
            return world.spaces[index].request(event)
        case "crash" if event.what is not None:
            groups = world.spaces[index].make().apart[: event.written]
            written = tuple(name for group in groups for name in group)
            return event.what.kind, _what(world, index, event.what), written
        case _:
            return event.what
