"""Frees large deleted values incrementally: freeing a million elements at once takes 100 ms.

A deleted container queues its rows here, and a flushed database its shards.  Each batch and each
turn of a node frees some of them.  This concerns the memory of the process and no replicated state,
so all containers share one queue.
"""

from __future__ import annotations

from typing import Any

FEW = 8
"""The minimum number of parts freed per call of `free`; each has some hundred elements."""

_parts: list[Any] = []


def free_later(parts: list[Any]) -> None:
    """Queue `parts` to be freed by later calls of `free`, unless there are only a few."""
    if len(parts) > FEW:
        _parts.extend(parts)


class LazilyFreed:
    """A base class for containers whose rows are freed incrementally after their deletion."""

    __slots__ = ()
    _rows: list[Any]

    def __del__(self) -> None:
        if free_later is not None:  # Python clears the names of modules when it exits
            free_later(self._rows)


def free() -> None:
    """Free some queued parts; a longer queue is drained faster, so that it cannot pile up."""
    if _parts:
        del _parts[-max(FEW, len(_parts) >> 5) :]
