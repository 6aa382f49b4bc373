"""Pauses between the regular checks of a process, which all end at the same moments.

For an idle process, waking up costs more than a check.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from typing import Final

PHASE_S: Final = random.random()
"""A random part, so that not all processes of a machine wake up at once."""


def aligned_delay(every_s: float) -> float:
    """Return how long to wait for a check that is made every `every_s`.

    The pause is at least half of it: a timer that fires a little early does not lead to two checks.
    """
    now_s = asyncio.get_running_loop().time() - PHASE_S
    return (round(now_s / every_s) + 1) * every_s - now_s


class PeriodicTimer:
    """Calls `callback` again and again, from `start` to `stop`."""

    def __init__(self, every_s: Callable[[], float], callback: Callable[[], None]) -> None:
        """`every_s` is called before each pause."""
        self._every_s, self._callback = every_s, callback
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Begin, with a pause."""
        wait_s = aligned_delay(self._every_s())
        self._timer = asyncio.get_running_loop().call_later(wait_s, self._on_time)

    def _on_time(self) -> None:
        self.start()
        self._callback()

    def stop(self) -> bool:
        """End; return whether it had begun."""
        if self._timer is None:
            return False
        self._timer.cancel()
        return True
