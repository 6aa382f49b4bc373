"""x"""

from __future__ import annotations

import ast
from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import Enum
from typing import NamedTuple

from comitia.tla.compiler.environment import Environment
from comitia.tla.compiler.python_ast import call, const, name, tuple_
from comitia.tla.syntax.scopes import BarredVariable, Scope


class SlotState(Enum):
    """Does a primed variable have a value at this place of the code?"""

    NO = 0
    YES = 1
    MAYBE = 2


class Slot(NamedTuple):
    """Where the code keeps the value of one variable."""

    known: SlotState
    python: str


Slots = tuple[Slot, ...]
UNASSIGNED = Slot(SlotState.NO, "UNBOUND")
Continuation = Callable[[Slots], list[ast.stmt]]
"""Writes the code that follows, given which variables have values."""


@dataclass(frozen=True, slots=True)
class SearchMode:
    """The code being written: for successors, or for initial states."""

    primes: bool
    """Are the variables written with a prime?"""
    bars: tuple[BarredVariable, ...] = ()
    """The variables of an instance that have next values of their own, as in an ENABLED."""
    eager: bool = False
    """Is one way enough?  Then the code says TRUE as soon as it has found one."""
    covers: bool = False
    """Does the code report the actions that it takes?"""


@dataclass(frozen=True, slots=True)
class StateEmitter:
    """Writes the code for a state that is complete.  It is short, so each branch has its own."""

    actions: tuple[str, ...] = ()

    def __call__(self, values: Slots) -> list[ast.stmt]:
        state = state_tuple(values)
        if any(slot.known is not SlotState.YES for slot in values):
            state = call("complete", state, name("VARIABLES"))
        found = append_state(state)
        return [found, report_coverage(name("UNTAKEN"), self.actions)] if self.actions else [found]


@dataclass(frozen=True, slots=True)
class BranchContext:
    """The place at which code is being written."""

    env: Environment
    search: SearchMode
    values: Slots
    """Which variables have a value by now."""
    then: Continuation

    def within(self, scope: Scope) -> BranchContext:
        return replace(self, env=self.env.inside(scope))

    def reaching(self, values: Slots, then: Continuation) -> BranchContext:
        return replace(self, values=values, then=then)

    def continuation(self) -> list[ast.stmt]:
        """Return the code that follows."""
        return self.then(self.values)

    def returns(self, found: ast.expr) -> list[ast.stmt]:
        """Return the code that calls a function which goes on from here."""
        if self.search.eager:
            return [ast.If(found, [ast.Return(const(True))], [])]
        return [ast.Expr(found)]

    def ends(self) -> list[ast.stmt]:
        """Return the end of such a function."""
        return [ast.Return(const(False))] if self.search.eager else []


def slot_at(values: Slots, index: int) -> Slot:
    return values[index] if index < len(values) else UNASSIGNED


def state_tuple(values: Slots) -> ast.expr:
    return tuple_([name(slot.python) for slot in values])


def append_state(state: ast.expr) -> ast.stmt:
    return ast.Expr(call(ast.Attribute(name("out"), "append", ast.Load()), state))


def report_coverage(test: ast.expr, actions: tuple[str, ...]) -> ast.stmt:
    return ast.If(test, [ast.Expr(call("took", const(actions)))], [])
