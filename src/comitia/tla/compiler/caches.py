"""Caches of the generated code: state after state asks for the same records, sets and definitions.

Each specification has its own.  Equal records may list their fields in different orders, and one
specification is not to be shown in the order of another.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache
from itertools import compress
from typing import Any

from comitia.tla import values as v

RECORDS = 1 << 12
VALUES = 1 << 6
"""A definition keeps few values, because each may be a large set."""
SETS, ELEMENTS = 1 << 7, 1 << 10
"""The order of so many sets is kept, if each has at most so many elements."""


def records() -> Callable[..., v.Function]:
    """Return a function that makes a record of its names and values.

    Equal records are mostly one object, which is hashed once and compared quickly.
    """

    @lru_cache(maxsize=RECORDS)
    def shared(names: tuple[str, ...], *items: Any) -> v.Function:
        return v.Function(zip(names, items, strict=True)).hashed()

    def record(*parts: Any) -> v.Function:
        try:
            return shared(*parts)
        except v.LimitError:  # the cache cannot compare infinite sets
            return shared.__wrapped__(*parts)

    return record


def orders() -> Callable[[Any], Sequence[Any]]:
    """Return `values.ordered` for loops, which do not change the list."""
    shared = lru_cache(maxsize=SETS)(v.ordered)
    subsets = lru_cache(maxsize=SETS)(lambda of: v.ordered(v.Subsets(of)))

    def ordered(over: Any) -> Sequence[Any]:
        if type(over) is frozenset and len(over) <= ELEMENTS:
            return shared(over)
        if type(over) is v.Subsets and type(over.of) is frozenset and over.size() <= ELEMENTS:
            return subsets(over.of)
        return v.ordered(over)

    return ordered


def definition(compute: Callable[[Any], Any], used: Sequence[int]) -> Callable[[Any], Any]:
    """Return `compute` with a cache.  `used` has 1 for each variable on which it depends, else 0.

    The key holds the identities of their values: a search keeps one object for each value, and an
    incomplete successor has variables that cannot be hashed.
    """
    known: dict[tuple[int, ...], tuple[Any, Any]] = {}

    def cached(state: Any) -> Any:
        key = tuple(map(id, compress(state, used)))
        found = known.get(key)
        if found is None:
            if len(known) >= VALUES:
                known.clear()
            found = known[key] = compute(state), state  # `state` keeps the identities in use
        return found[0]

    return cached
