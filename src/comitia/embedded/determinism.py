"""Replacements for the clock and for random numbers in methods of a replicated object.

Every member executes a command at another moment, so `time.time()` and `random` would give each a
different result.  These functions give all members the same.
"""

from __future__ import annotations

import time
from contextvars import ContextVar
from random import Random


class ExecutionContext:
    """Methods that run in this block belong to command `number`, at `time_ms`."""

    __slots__ = ("_token", "dice", "number", "time_ms")

    def __init__(self, time_ms: int, number: int) -> None:
        self.time_ms, self.number = time_ms, number
        self.dice: Random | None = None

    def __enter__(self) -> None:
        self._token = _context.set(self)

    def __exit__(self, *error: object) -> None:
        _context.reset(self._token)


_context: ContextVar[ExecutionContext | None] = ContextVar("comitia_moment", default=None)


def in_replicated_method() -> bool:
    """Return whether a method of a replicated object is running here."""
    return _context.get() is not None


def now() -> float:
    """Return the time as `time.time()` does, but equal on all members within a command."""
    moment = _context.get()
    return time.time() if moment is None else moment.time_ms / 1000


def random() -> Random:
    """Return a random generator that gives all members the same numbers while they execute a
    command.

    Not for secrets: anyone who knows the log can predict the numbers.
    """
    moment = _context.get()
    if moment is None:
        return Random()
    if moment.dice is None:
        moment.dice = Random(f"{moment.time_ms} {moment.number}")
    return moment.dice
