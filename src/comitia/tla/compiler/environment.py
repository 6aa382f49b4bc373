"""The compile-time environment of an expression: its scope, and the states that it may read."""

from __future__ import annotations

import ast
from dataclasses import dataclass, field

from comitia.tla.compiler.python_ast import const, name
from comitia.tla.errors import SpecError
from comitia.tla.syntax import tree as s
from comitia.tla.syntax.scopes import BarredVariable, Scope, Variable


@dataclass(slots=True)
class StateAccess:
    """Tells the generated code where to read the variables of one state."""

    whole: ast.expr
    """Code for the whole state, as a tuple."""
    parts: dict[int, ast.expr] | None = None
    """Code for each variable by its index, if the state is a successor still under construction."""
    barred: dict[BarredVariable, ast.expr] = field(default_factory=dict)
    """Code for the barred variables of an instance, inside an ENABLED of that instance."""

    def variable(self, variable: Variable) -> ast.expr:
        if self.parts is not None:
            return self.parts[variable.index]
        return ast.Subscript(self.whole, const(variable.index), ast.Load())


CURRENT, NEXT = StateAccess(name("s")), StateAccess(name("t"))
"""Generated functions take the current state as the parameter `s`, and the next state as `t`."""


@dataclass(slots=True)
class Environment:
    """The scope of an expression, the current state, and the next state if primes are allowed."""

    scope: Scope
    current: StateAccess
    next: StateAccess | None

    def inside(self, scope: Scope) -> Environment:
        return Environment(scope, self.current, self.next)

    def next_state(self, node: s.Node) -> StateAccess:
        """Return the next state for the primed `node`; raise SpecError if there is none."""
        if self.next is None:
            raise SpecError("there is no next state here for a primed variable", node.place)
        return self.next
