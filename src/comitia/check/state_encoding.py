"""Maps distinct values to small numbers and back: this makes a state one integer."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping
from functools import wraps
from typing import Any, ClassVar, Generic, NamedTuple, TypeVar, cast

import msgspec

from comitia.kernel import Log, Map, Table

T = TypeVar("T", bound=Hashable)
Method = TypeVar("Method", bound=Callable[..., Any])

BITS = 24
"""The width of one part of a packed state."""
MASK = (1 << BITS) - 1


class NumberingFrozenError(Exception):
    """A new value appeared where none may be learned."""


class NumberingCall(NamedTuple):
    """A call that has given numbers to values."""

    owner: object
    method: str
    arguments: tuple[Any, ...]
    numbered: range
    """The positions of these values in `Numbering.numbered`."""


class Numbering:
    """Whether new numbers may be given and new steps made: not in a child of a parallel search."""

    allowed: ClassVar[bool] = True
    numbered: ClassVar[list[Any] | None] = None
    """If set, it receives each value that gets a number, so that processes can be compared."""
    sources: ClassVar[list[NumberingCall] | None] = None
    """If set as well, it receives each outermost call of a `assigns_numbers` that gives out a
    number."""


def assigns_numbers(method: Method) -> Method:
    """Mark a method that may give numbers to a model's own values; see
    `comitia.check.nodes.step_cache`.

    Its arguments are plain data, and it depends neither on seats nor on calls without new values.
    """

    @wraps(method)
    def noted(owner: object, *arguments: Any) -> Any:
        sources, numbered = Numbering.sources, Numbering.numbered
        if sources is None or numbered is None:
            return method(owner, *arguments)
        Numbering.sources, before = None, len(numbered)
        try:
            return method(owner, *arguments)
        finally:
            Numbering.sources = sources
            if new := range(before, len(numbered)):
                sources.append(NumberingCall(owner, method.__name__, arguments, new))

    return cast(Method, noted)


class Interner(Generic[T]):
    """Gives distinct values the numbers 0, 1, 2, ... in the order in which they first appear."""

    __slots__ = ("of", "values")

    def __init__(self) -> None:
        self.of: dict[T, int] = {}
        self.values: list[T] = []

    def number(self, value: T) -> int:
        """Return the number of `value`; an equal value that was seen first represents it from then
        on.

        Raises OverflowError beyond 2**24 distinct values.
        """
        found = self.of.get(value)
        if found is None:
            found = self.of[value] = self._add(value)
        return found

    def _add(self, value: T) -> int:
        if not Numbering.allowed:
            raise NumberingFrozenError
        number = len(self.values)
        if number > MASK:
            raise OverflowError(f"more than {MASK + 1} distinct values of one part of a state")
        self.values.append(value)
        if Numbering.numbered is not None:
            Numbering.numbered.append(value)
        return number


class ExactInterner(Interner[T]):
    """Also tells apart values that Python considers equal although they behave differently: 1, 1.0
    and True.

    The result of a division, for instance, is no index, and is written with a point.
    """

    __slots__ = ("_twins",)

    def __init__(self) -> None:
        super().__init__()
        self._twins: dict[int, list[int]] = {}

    def number(self, value: T) -> int:
        first = super().number(value)
        if alike(self.values[first], value):
            return first
        twins = self._twins.setdefault(first, [])
        for twin in twins:
            if alike(self.values[twin], value):
                return twin
        twins.append(self._add(value))
        return twins[-1]


_PLAIN = frozenset({int, bytes, str, bool, type(None)})


def alike(one: Any, other: Any) -> bool:
    """Return whether two equal values are the same in all their parts."""
    if one is other:
        return True
    kind = type(one)
    if kind is not type(other):
        return False
    if kind in _PLAIN:
        return True
    if kind is float:
        return str(one) == str(other)  # 0.0 and -0.0 are equal
    if kind is Map:  # equal maps have the same order
        return _all_alike(one, other) and _all_alike(one.values(), other.values())
    if issubclass(kind, (tuple, Log)):
        return _all_alike(one, other)
    if issubclass(kind, msgspec.Struct):
        return _all_alike(msgspec.structs.astuple(one), msgspec.structs.astuple(other))
    if issubclass(kind, frozenset):
        mine = {item: item for item in one}
        return all(alike(mine[item], item) for item in other)
    if issubclass(kind, Mapping | Table):
        pairs = {key: (key, value) for key, value in one.items()}
        return all(alike(pairs[key], (key, value)) for key, value in other.items())
    return True


def _all_alike(one: Iterable[Any], other: Iterable[Any]) -> bool:
    for mine, its in zip(one, other, strict=True):
        if mine is its:
            continue
        if type(mine) is not type(its) or not (type(mine) in _PLAIN or alike(mine, its)):
            return False
    return True
