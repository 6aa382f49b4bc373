"""Handlers of signals that raise, as Celery's soft time limit does."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path
from types import FrameType


class TimeLimit(Exception):
    """What a signal's handler raises, wherever the program is."""


def struck_everywhere(call: Callable[[], object], *rooms: str) -> Iterator[int]:
    """Repeat `call` with a time limit at each line in `rooms`; yield the number of strikes so far.

    A strike inside an `except` clause can leave that exception current for ever.  A generator has
    its own current exception, so later tests do not inherit it.
    """
    for step in count(1):
        before = sys.gettrace()
        with suppress(TimeLimit):
            sys.settrace(_limit_at(step, *rooms))
            try:
                call()
                return
            finally:
                sys.settrace(before)
        yield step


def _limit_at(step: int, *rooms: str) -> Callable[..., object]:
    """Return what raises TimeLimit before the given line that is executed in `rooms`.

    It is for `sys.settrace`.
    """
    seen: Counter[object] = Counter()

    def trace(frame: FrameType, event: str, value: object) -> object:
        file = Path(frame.f_code.co_filename)
        if file.name.startswith("test_") or not set(rooms) & set(file.parts):
            return None
        if event == "line":
            seen[frame] += 1
            outside = frame.f_code.co_name == "__exit__" and seen[frame] <= 2  # `try` comes third
            seen["all"] += not outside
            if seen["all"] == step and not outside:
                raise TimeLimit
        return trace

    return trace
