"""Frees large unused values bit by bit: freeing a million elements at once takes 100 ms.

A container that is deleted hands its parts over, and so does a database that is emptied.  Each
batch and each turn of a node frees some of them.  This concerns the memory of the process and no
replicated state, so all containers share one list.
"""

from __future__ import annotations

from typing import Any

FEW = 8
"""The number of parts freed at once, each with some hundred elements, unless there
are very many.
"""

_parts: list[Any] = []


def bury(parts: list[Any]) -> None:
    """Keep `parts`, a list with no other owner, until they are freed bit by bit."""
    if len(parts) > FEW:
        _parts.extend(parts)


class LazilyFreed:
    """A container that hands its parts over when it is deleted."""

    __slots__ = ()
    _rows: list[Any]

    def __del__(self) -> None:
        if bury is not None:  # Python clears the names of modules when it exits
            bury(self._rows)


def free() -> None:
    """Free some of the parts: the more there are, the more at a time, or they would accumulate."""
    if _parts:
        del _parts[-max(FEW, len(_parts) >> 5) :]
