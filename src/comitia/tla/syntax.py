"""The syntax tree of a module.  Every node knows its place."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

from comitia.tla.errors import Place


@dataclass(slots=True, eq=False)
class Node:
    """Part of an expression."""

    place: Place


@dataclass(slots=True, eq=False)
class Literal(Node):
    """A number, a string, TRUE or FALSE."""

    value: int | str | bool


@dataclass(slots=True, eq=False)
class Apply(Node):
    """An operator with its arguments: `F(a, b)`, `a + b`, `UNCHANGED v`, `x`.

    `path` holds the instances before it: `M(a)!F(b)` has the path (("M", [a]),).
    """

    name: str
    arguments: list[Node] = field(default_factory=list)
    path: tuple[tuple[str, list[Node]], ...] = ()


class Span(NamedTuple):
    """A piece of a file: from `first` to the column `before` of line `last`, or to its end."""

    first: Place
    last: int
    before: int | None
    translated: tuple[str, ...] = ()
    """Its lines, if they are those of a translation from PlusCal and stand in no file."""

    def within(self, file: list[str]) -> tuple[str, ...]:
        """Return its lines, given those of the file."""
        lines = file[self.first.line - 1 : self.last]
        if self.translated or not lines:
            return self.translated
        lines[-1] = lines[-1][: None if self.before is None else self.before - 1]
        return lines[0][self.first.column - 1 :], *lines[1:]


@dataclass(slots=True, eq=False)
class Junction(Node):
    """A list of `/\\` or `\\/`, or a chain of them."""

    conjunction: bool
    items: list[Node]
    spans: tuple[Span, ...] = ()
    """The text of each item, if the list is written in a file."""


Pattern: TypeAlias = "str | tuple[str, ...]"
"""A bound variable, or a tuple of them."""


@dataclass(slots=True, eq=False)
class Bound:
    """`a, b \\in S`; `over` is None where no set is given."""

    patterns: list[Pattern]
    over: Node | None


@dataclass(slots=True, eq=False)
class Quantified(Node):
    """`\\A` or `\\E`."""

    universal: bool
    bounds: list[Bound]
    body: Node


@dataclass(slots=True, eq=False)
class Choose(Node):
    pattern: Pattern
    over: Node | None
    body: Node


@dataclass(slots=True, eq=False)
class SetOf(Node):
    """`{a, b}`"""

    items: list[Node]


@dataclass(slots=True, eq=False)
class Filter(Node):
    """`{x \\in S : P}`"""

    pattern: Pattern
    over: Node
    body: Node


@dataclass(slots=True, eq=False)
class Image(Node):
    """`{e : x \\in S}`"""

    item: Node
    bounds: list[Bound]


@dataclass(slots=True, eq=False)
class FunctionOf(Node):
    """`[x \\in S |-> e]`"""

    bounds: list[Bound]
    body: Node


@dataclass(slots=True, eq=False)
class FunctionSet(Node):
    """`[S -> T]`"""

    domain: Node
    range: Node


@dataclass(slots=True, eq=False)
class RecordOf(Node):
    """`[a |-> 1, b |-> 2]`, or with `of_sets` `[a : S, b : T]`."""

    fields: list[tuple[str, Node]]
    of_sets: bool


@dataclass(slots=True, eq=False)
class TupleOf(Node):
    items: list[Node]


@dataclass(slots=True, eq=False)
class At(Node):
    """`f[x]`, `r.a`"""

    function: Node
    arguments: list[Node]


@dataclass(slots=True, eq=False)
class Except(Node):
    """`[f EXCEPT ![a].b = e]`"""

    function: Node
    changes: list[tuple[list[Node], Node]]


@dataclass(slots=True, eq=False)
class Former(Node):
    """`@` in an EXCEPT."""


@dataclass(slots=True, eq=False)
class If(Node):
    test: Node
    then: Node
    other: Node


@dataclass(slots=True, eq=False)
class Case(Node):
    arms: list[tuple[Node, Node]]
    other: Node | None


@dataclass(slots=True, eq=False)
class Let(Node):
    definitions: list[Definition]
    body: Node


@dataclass(slots=True, eq=False)
class Lambda(Node):
    parameters: list[Parameter]
    body: Node


@dataclass(slots=True, eq=False)
class Subscripted(Node):
    """`[A]_v`, `<<A>>_v`, `WF_v(A)` or `SF_v(A)`; `kind` is one of [] <> WF SF."""

    kind: str
    action: Node
    subscript: Node


@dataclass(slots=True, eq=False)
class Parameter:
    name: str
    arity: int


@dataclass(slots=True, eq=False)
class Definition:
    """`F(a, b) == e`, `f[x \\in S] == e`, `M(a) == INSTANCE N WITH ...` or `INSTANCE N`."""

    place: Place
    name: str
    """Empty for an instance without a name."""
    parameters: list[Parameter]
    body: Node | Instance
    local: bool = False
    function: list[Bound] | None = None
    """The bounds of a function's definition, whose body may use its own name."""


@dataclass(slots=True, eq=False)
class Instance:
    """`INSTANCE M WITH a <- e`"""

    place: Place
    module: str
    substitutions: dict[str, Node]


class Algorithm(NamedTuple):
    """What the checker must know of a module's algorithm in PlusCal."""

    actions: dict[str, Place]
    """The label at which each action begins."""
    notes: list[str]
    properties: list[str]
    """What its options ask to be checked."""
    current: bool
    """Does the file hold the translation, so that other tools would check the same?"""


@dataclass(slots=True, eq=False)
class Module:
    """A module as it is written."""

    name: str
    place: Place
    extends: list[str] = field(default_factory=list)
    constants: list[Parameter] = field(default_factory=list)
    variables: list[str] = field(default_factory=list)
    definitions: list[Definition] = field(default_factory=list)
    assumptions: list[Node] = field(default_factory=list)
    modules: dict[str, Module] = field(default_factory=dict)
    algorithm: Algorithm | None = None
