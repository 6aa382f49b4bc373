"""How long calls wait for an answer."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

TIMEOUT_S = 10.0
"""How long a call waits by default: longer than most elections take."""

_until_s: ContextVar[float | None] = ContextVar("comitia_until", default=None)


@contextmanager
def within(seconds: float) -> Iterator[None]:
    """Limit the time of all calls in this block together to this many seconds from its start.

    Otherwise each call waits for 10 s.  After that, calls raise NotExecuted or OutcomeUnknown.
    """
    until_s, outer_s = time.monotonic() + seconds, _until_s.get()
    token = _until_s.set(until_s if outer_s is None else min(until_s, outer_s))
    try:
        yield
    finally:
        _until_s.reset(token)


def left_s() -> float:
    """Return how long a call that begins now may wait."""
    until_s = _until_s.get()
    return TIMEOUT_S if until_s is None else max(0.0, until_s - time.monotonic())
