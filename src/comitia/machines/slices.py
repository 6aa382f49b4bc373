"""Work whose cost grows with the data, as generators that yield after about a millisecond.

A machine runs such a generator to its end.  A front end lets other clients in between: see
`comitia.service.slices`.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import TypeAlias, TypeVar

T = TypeVar("T")
Sliced: TypeAlias = Generator[None, None, T]
"""Yields whenever it may be interrupted, and returns its result."""


def finish(steps: Sliced[T]) -> T:
    """Return the result of `steps`, without an interruption."""
    try:
        while True:
            next(steps)
    except StopIteration as stop:
        result: T = stop.value
        return result
