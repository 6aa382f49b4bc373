"""x"""

from __future__ import annotations

import ast
from dataclasses import dataclass, field

from comitia.tla.compiler.python_ast import const, name
from comitia.tla.errors import SpecError
from comitia.tla.syntax import tree as s
from comitia.tla.syntax.scopes import BarredVariable, Scope, Variable


@dataclass(slots=True)
class StateAccess:
    """Where the generated code finds the values of the variables."""

    whole: ast.expr
    """The state, as a tuple."""
    parts: dict[int, ast.expr] | None = None
    """Variables that are found elsewhere: a successor that is not complete yet."""
    barred: dict[BarredVariable, ast.expr] = field(default_factory=dict)
    """The variables of an instance, in an ENABLED of that instance."""

    def variable(self, variable: Variable) -> ast.expr:
        if self.parts is not None:
            return self.parts[variable.index]
        return ast.Subscript(self.whole, const(variable.index), ast.Load())


CURRENT, NEXT = StateAccess(name("s")), StateAccess(name("t"))
"""x"""


@dataclass(slots=True)
class Environment:
    """The surroundings of an expression: the names, this state, and the next one if it has one."""

    scope: Scope
    current: StateAccess
    next: StateAccess | None

    def inside(self, scope: Scope) -> Environment:
        return Environment(scope, self.current, self.next)

    def next_state(self, node: s.Node) -> StateAccess:
        if self.next is None:
            raise SpecError("there is no next state here for a primed variable", node.place)
        return self.next
