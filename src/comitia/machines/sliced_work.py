"""Work whose cost grows with the data, as generators that yield after about a millisecond.

A machine runs such a generator to its end.  A front end lets other clients in between: see
`comitia.service.sliced_reads`.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from typing import Any, TypeAlias, TypeVar

T = TypeVar("T")
SlicedWork: TypeAlias = Generator[None, None, T]
"""Yields whenever it may be interrupted, and returns its result."""

RUNS = 1 << 14, 1 << 17
"""The lengths of the runs that `sorted_in_runs` sorts before the whole."""


def sorted_in_runs(
    items: Iterable[T], key: Callable[[T], Any] | None = None, reverse: bool = False
) -> list[T]:
    """As `sorted`, in several calls into C: a member can ask its peers to wait between them."""
    found: list[Any] = list(items)
    for size in RUNS:
        for at in range(0, len(found) if len(found) > size else 0, size):
            found[at : at + size] = sorted(found[at : at + size], key=key, reverse=reverse)
    found.sort(key=key, reverse=reverse)
    return found


def run_to_completion(steps: SlicedWork[T]) -> T:
    """Return the result of `steps`, without an interruption."""
    try:
        while True:
            next(steps)
    except StopIteration as stop:
        result: T = stop.value
        return result
