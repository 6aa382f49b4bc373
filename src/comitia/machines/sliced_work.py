"""Long computations as generators that yield about once a millisecond.

A state machine runs such a generator to completion.  A front end serves other clients between the
steps: see `comitia.service.sliced_reads`.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from typing import Any, TypeAlias, TypeVar

T = TypeVar("T")
SlicedWork: TypeAlias = Generator[None, None, T]
"""A generator that yields wherever it may be paused, and returns its result."""

RUNS = 1 << 14, 1 << 17
"""The lengths of the runs that `sorted_in_runs` sorts before it sorts the whole list."""


def sorted_in_runs(
    items: Iterable[T], key: Callable[[T], Any] | None = None, reverse: bool = False
) -> list[T]:
    """Return the same as `sorted`, without blocking other Python code for long.

    A single sort of a long list runs in C, and would stall the watchdog that sends the member's
    heartbeats.  So this sorts short sections of the list first, and the watchdog can run between
    them.
    """
    found: list[Any] = list(items)
    for size in RUNS:
        for at in range(0, len(found) if len(found) > size else 0, size):
            found[at : at + size] = sorted(found[at : at + size], key=key, reverse=reverse)
    found.sort(key=key, reverse=reverse)
    return found


def run_to_completion(steps: SlicedWork[T]) -> T:
    """Run the generator `steps` without a pause, and return its result."""
    try:
        while True:
            next(steps)
    except StopIteration as stop:
        result: T = stop.value
        return result
