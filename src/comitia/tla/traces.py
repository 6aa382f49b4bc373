"""Traces of programs in any language: does a specification allow what a program has recorded?

Each line of a trace is one step, as JSON:

    {"event": "Send", "m": "a", "state": {"sending": ["a"]}}

`event` names an action, and the other fields its arguments.  `state` holds variables after the
step.  Everything may be missing; `Follower` then keeps every state that is possible.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from copy import copy
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from comitia.tla.errors import SpecError
from comitia.tla.reasons import Reasons
from comitia.tla.spec import Spec, State
from comitia.tla.standard import as_json
from comitia.tla.steps import Named, label_of
from comitia.tla.values import Function, ModelValue, Truth, show

EVENT, STATE = "event", "state"
MOST = 10_000
"""A trace that leaves more states possible at once says too little."""


@dataclass(frozen=True)
class Line:
    """One line of a trace."""

    number: int
    event: str | None
    arguments: Mapping[str, Any]
    state: Mapping[str, Any]

    def __str__(self) -> str:
        told = ", ".join(f"{name} = {json.dumps(value)}" for name, value in self.arguments.items())
        return f"{self.event or 'a step'}({told})" if told else self.event or "a step"


@dataclass
class Followed:
    """How far a specification allows a trace."""

    lines: int = 0
    """The lines that are allowed."""
    refused: Line | None = None
    """The first line that is not."""
    state: Function | None = None
    """A state before that line."""
    reasons: list[str] = field(default_factory=list)
    unknown: list[str] = field(default_factory=list)
    """Fields of lines that are arguments of no action, and were not compared."""

    def __str__(self) -> str:
        if self.refused is None:
            return f"{self.lines:,} lines: the specification allows all of them"
        assert self.state is not None
        shown = "\n".join(f"    {name} = {show(value)}" for name, value in self.state.items())
        reasons = "\n".join(self.reasons)
        return (
            f"line {self.refused.number}: the specification does not allow {self.refused}\n"
            f"  the state before it\n{shown}\n  why\n{reasons}"
        )

    def as_json(self) -> dict[str, Any]:
        """Return the result for programs: sets are lists there."""
        return {
            "allowed": self.refused is None,
            "lines": self.lines,
            "refused": None if self.refused is None else self.refused.number,
            "state": None if self.state is None else as_json(self.state),
            "reasons": [line.strip() for text in self.reasons for line in text.splitlines()],
            "unknown": self.unknown,
        }


def read_trace(lines: Iterable[str]) -> Iterator[Line]:
    """Yield the steps of a trace.  Raises SpecError for a line that is none."""
    for number, text in enumerate(lines, 1):
        if not text.strip():
            continue
        try:
            found = json.loads(text)
        except ValueError as error:
            raise SpecError(f"line {number} of the trace is no JSON: {error}") from error
        if not isinstance(found, dict):
            raise SpecError(f"line {number} of the trace is no JSON object")
        event, state = found.pop(EVENT, None), found.pop(STATE, None) or {}
        if not (event is None or isinstance(event, str)) or not isinstance(state, dict):
            raise SpecError(
                f'line {number} of the trace: "event" is a name, and "state" an object of variables'
            )
        yield Line(number, event, found, state)


def follow(spec: Spec, lines: Iterable[Line]) -> Followed:
    """Return how far `spec` allows the steps in `lines`."""
    return Follower(spec).follow(lines)


class Follower:
    """Follows a trace through the states of a specification."""

    def __init__(self, spec: Spec) -> None:
        if not spec.variables or not spec.behaviour.steps:
            raise SpecError(f"{spec.module.name} has no steps that a trace could take")
        if len(spec.behaviour.steps) > 1:
            place = spec.behaviour.steps[1][0].node.place
            raise SpecError("a trace can follow only one [][Next]_vars: join the actions", place)
        self.spec, self.reasons = spec, Reasons(spec)
        self.parameters = self.reasons.parameters()
        self.chosen: dict[str, set[str]] = {name: set() for name in self.parameters}
        for part, _, _ in self.reasons.parts:
            self.chosen[part.name].update(variable for variable, _ in part.chosen)
        self._all = Named(spec.actions, spec.behaviour.steps[0][0])
        self._by_event: dict[str | None, Named] = {None: self._all}

    def follow(self, lines: Iterable[Line]) -> Followed:
        """Return how far the specification allows `lines`."""
        possible, found = list(dict.fromkeys(self.spec.first())), Followed()
        if not possible:
            raise SpecError("no state fulfils the initial predicate", self.spec.module.place)
        unknown: dict[str, None] = {}
        told = False
        for line in lines:
            self._must_exist(line)
            unknown |= dict.fromkeys(a for a in line.arguments if not self._is_parameter(a, line))
            known = any(self._is_parameter(name, line) for name in line.arguments)
            told = told or known or bool(line.event or line.state)
            if found.lines == 0 and not self._names_step(line):
                after = [state for state in possible if not self.differs(line, state)]
            else:
                after = self._after(line, possible)
            if not after:
                found.refused, found.state = line, self.spec.shown(possible[0])
                found.reasons = self._why(line, possible[0], found.lines == 0)
                break
            if len(after) > MOST:
                raise SpecError(
                    f"line {line.number}: {len(after):,} states are possible; record more variables"
                )
            possible = after
            found.lines += 1
        if not told:
            raise SpecError('there is nothing to compare: no line has an "event" or a "state"')
        found.unknown = list(unknown)
        return found

    def steps(self, event: str | None, state: State) -> list[tuple[str, Any, Function, State]]:
        """Return (action, arguments, choices, successor) of the steps of `event` in `state`; None:
        of all actions."""
        if event not in self._by_event:
            named = self._by_event[event] = copy(self._all)
            named.parts = [each for each in self._all.parts if each[0].name == event]
        named = self._by_event[event]
        found: list[tuple[str, Any, Function, State]] = self.spec.run(
            lambda: list(named.steps(state))
        )
        return found

    def _must_exist(self, line: Line) -> None:
        """Raise SpecError for a name that the specification does not have."""
        if line.event is not None and line.event not in self.parameters:
            raise SpecError(
                f"line {line.number}: {self.spec.module.name} has no action {line.event}; "
                f"it has {', '.join(self.parameters)}"
            )
        for name in line.state:
            if name not in self.spec.variables:
                raise SpecError(
                    f"line {line.number}: {self.spec.module.name} has no variable {name}; "
                    f"it has {', '.join(self.spec.variables)}"
                )

    def _is_parameter(self, name: str, line: Line) -> bool:
        events = self.parameters if line.event is None else (line.event,)
        return any(name in self.parameters[e] or name in self.chosen[e] for e in events)

    def _names_step(self, line: Line) -> bool:
        """Does `line` name an action, or hold nothing to compare but the arguments of one?"""
        return line.event is not None or (
            not line.state and any(self._is_parameter(name, line) for name in line.arguments)
        )

    def _after(self, line: Line, possible: list[State]) -> list[State]:
        """Return the states in which `line` may end."""
        found: dict[State, None] = {}
        for state in possible:
            if not self._names_step(line) and not self.differs(line, state):
                found[state] = None  # a line may tell that nothing has changed
            for action, arguments, chosen, after in self.steps(line.event, state):
                if (
                    after not in found
                    and self._is_meant(line, action, arguments, chosen)
                    and not self.differs(line, after)
                ):
                    found[after] = None
        return list(found)

    def _is_meant(self, line: Line, action: str, arguments: Any, chosen: Function) -> bool:
        """Is this the action of `line`, with its arguments?"""
        if line.event not in (None, action):
            return False
        if not line.arguments:
            return True
        given = dict(zip(self.parameters[action], arguments, strict=False)) | chosen
        return all(
            equals(given[name], value) for name, value in line.arguments.items() if name in given
        )

    def differs(self, line: Line, state: State) -> int:
        """Return how many of the variables in `line` have another value in `state`."""
        values = zip(self.spec.variables, state, strict=True)
        return sum(
            not equals(value, line.state[name]) for name, value in values if name in line.state
        )

    def _why(self, line: Line, state: State, first: bool) -> list[str]:
        """Say why `line` is not possible in `state`: each action is impossible there, or leads to
        other values."""
        if first and not self._names_step(line):
            return self._other_values(line, "the specification begins with", state)
        nearest: dict[str, tuple[int, list[str]]] = {}
        for action, arguments, chosen, after in self.steps(line.event, state):
            if self._is_meant(line, action, arguments, chosen):
                far, label = self.differs(line, after), label_of(action, arguments, chosen)
                if action not in nearest or far < nearest[action][0]:
                    nearest[action] = far, self._other_values(line, f"{label} leads to", after)
        found = [text for _, said in sorted(nearest.values()) for text in said]
        refusals = self.reasons.impossible(state, partial(self._is_meant, line))
        found += [str(refusal) for refusal in refusals if refusal.action not in nearest]
        return found or [f"    no action has the arguments of {line}"]

    def _other_values(self, line: Line, how: str, state: State) -> list[str]:
        found = [f"    {how}"]
        for name, value in zip(self.spec.variables, state, strict=True):
            if name in line.state and not equals(value, line.state[name]):
                told = json.dumps(line.state[name])
                found.append(f"      {name} = {show(value)}, and the trace has {told}")
        return found


def equals(value: Any, recorded: Any) -> bool:
    """Is `recorded`, a value of JSON, the `value` of a variable?

    JSON has no sets: a list may be one, in any order.  The names of model values are strings, and
    so are all keys of objects.
    """
    match value:
        case ModelValue():
            return bool(recorded == value.name)
        case Truth():
            return recorded is bool(value)
        case frozenset():
            return (
                isinstance(recorded, list)
                and all(any(equals(each, item) for each in value) for item in recorded)
                and all(any(equals(each, item) for item in recorded) for each in value)
            )
        case Function():
            return (
                isinstance(recorded, dict)
                and len(recorded) == len(value)
                and all(
                    (name := key_of(key)) in recorded and equals(item, recorded[name])
                    for key, item in value.items()
                )
            )
        case tuple():
            if isinstance(recorded, dict):  # a function on 1..n
                places = {str(place): item for place, item in enumerate(value, 1)}
                return places.keys() == recorded.keys() and all(
                    equals(item, recorded[place]) for place, item in places.items()
                )
            return (
                isinstance(recorded, list)
                and len(recorded) == len(value)
                and all(map(equals, value, recorded))
            )
    return type(value) is type(recorded) and bool(value == recorded)


def key_of(key: Any) -> str:
    """Return the key of a JSON object for an element of a function's domain."""
    if isinstance(key, Truth):
        return json.dumps(bool(key))
    return key if isinstance(key, str) else show(key)
