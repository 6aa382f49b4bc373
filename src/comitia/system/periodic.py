"""Periodic timers that are aligned, so that all checks of a process share their wake-ups.

For an idle process, waking up costs more than a check.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from typing import Final

PHASE_S: Final = random.random()
"""This process's random offset, so that not all processes of a machine wake up at once."""


def aligned_delay(every_s: float) -> float:
    """Return the delay until the next aligned run of a check with the period `every_s`.

    It is at least half a period, so a timer that fires slightly early does not cause two checks.
    """
    now_s = asyncio.get_running_loop().time() - PHASE_S
    return (round(now_s / every_s) + 1) * every_s - now_s


class PeriodicTimer:
    """Calls `callback` periodically, from `start` until `stop`."""

    def __init__(self, every_s: Callable[[], float], callback: Callable[[], None]) -> None:
        """`every_s` returns the period in seconds; it is called anew for each one."""
        self._every_s, self._callback = every_s, callback
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Start the timer; the first call comes after about one period."""
        wait_s = aligned_delay(self._every_s())
        self._timer = asyncio.get_running_loop().call_later(wait_s, self._on_time)

    def _on_time(self) -> None:
        self.start()
        self._callback()

    def stop(self) -> bool:
        """Stop the timer; return whether it was ever started."""
        if self._timer is None:
            return False
        self._timer.cancel()
        return True
