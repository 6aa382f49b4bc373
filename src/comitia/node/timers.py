"""A node's named timers on the event loop.  Timers are restarted very often, so a restart is cheap:
usually it only updates a dict entry.

Due times are rounded to whole milliseconds, the resolution of uvloop.  Without that, uvloop would
fire a timer up to half a millisecond early, and then repeatedly until the timer is due.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Final

from comitia.system import random

LATE_S: Final = 0.005
"""A timer may be this late, so that it wakes the process together with the next one."""
STILL_S: Final = 0.02
"""If a timer fires this much too late, the process was stalled."""
FEW: Final = 8
"""Wake-ups are merged only up to this many timers; a node with more is awake anyway."""
ROUNDING_S: Final = 0.0001
"""The tolerance in comparisons of the loop's times, which are floats."""


class Timers:
    """A set of named timers on the event loop.

    `on_due(name)` is called when a timer expires.  If the caller defers its reaction, the timer may
    be restarted or cancelled in between.  So the caller must use `take` to check that the timer is
    still due.
    """

    def __init__(self, on_due: Callable[[str], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._on_due = on_due
        self._due: dict[str, float] = {}
        # By name: when the loop will wake it, and the loop's handle.  The handle itself may not
        # know the time: for a moment less than 1 ms away, uvloop gives a plain one without `when`.
        self._handles: dict[str, tuple[float, asyncio.Handle]] = {}
        self._uniform = random.uniform
        self._stood_s = -math.inf  # when the last stall of the process ended

    def set(self, name: str, after_ms: tuple[int, int]) -> float:
        """Start or restart the timer `name`; return the event-loop time at which it expires.

        The delay is chosen at random from the range `after_ms`, which is (minimum, maximum).
        """
        low, high = after_ms
        wait_ms = low if low == high else math.ceil(self._uniform(low, high))
        now = self._loop.time()
        due = now + wait_ms / 1000
        self._due[name] = due
        known = self._handles.get(name)
        # A handle that wakes too early finds the later time and sleeps again.  One that would wake
        # too late is replaced, and so is one that would soon wake the process for nothing.
        if known is None or not now + low / 2000 <= known[0] <= due:
            if known is not None:
                self._handles.pop(name)[1].cancel()
            if len(self._handles) <= FEW:
                self._wake_together(due)
            self._wake_at(due, name)
        return due

    def _wake_together(self, due: float) -> None:
        """Coalesce timers, so that the event loop wakes only once, at the time `due`.

        Timers that would expire up to `LATE_S` seconds earlier are delayed until then.
        """
        for other, (wakes, handle) in [*self._handles.items()]:
            if wakes < due <= self._due.get(other, 0.0) + LATE_S:
                handle.cancel()
                self._wake_at(due, other)

    def _wake_at(self, due: float, name: str) -> None:
        self._handles[name] = due, self._loop.call_at(due, self._wake, name)

    def cancel(self, name: str) -> None:
        """Cancel the timer `name`, if it is running."""
        self._due.pop(name, None)

    def _wake(self, name: str) -> None:
        now = self._loop.time()
        if now > self._handles.pop(name)[0] + STILL_S:
            self._stood_s = now
        due = self._due.get(name)
        if due is None:
            return
        if due > now + ROUNDING_S:
            self._wake_at(due, name)
        else:
            self._on_due(name)

    def take(self, name: str) -> float | None:
        """If the timer `name` is due, disarm it and return its due time; otherwise return None."""
        due = self._due.get(name)
        if due is None or due > self._loop.time() + ROUNDING_S:
            return None
        del self._due[name]
        return due

    def stood_still(self, at: float) -> bool:
        """Return whether the process has been stalled at any moment since `at`, a time on the event
        loop's clock.
        """
        return max(self._stood_s, self._loop.time() - STILL_S) >= at - ROUNDING_S

    def close(self) -> None:
        """Cancel all timers."""
        self._due.clear()
        for _, handle in self._handles.values():
            handle.cancel()
        self._handles.clear()
