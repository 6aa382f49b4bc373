"""Removes expired keys even if no client asks for them, so that only live keys use memory.

Every batch of the log removes some keys whose deadline has passed.  For the others the leader adds
batches without commands: one per second when any key is due, and the next at once if that one left
some behind.  So there is one entry for some hundreds of keys, and none while nothing expires.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from comitia.machines.state_machine import Millis, StateMachine

CHECK_S = 1.0
"""How often the machine is asked whether any key has expired."""
EVER_MS = 1 << 62
"""Later than any deadline."""


class KeyExpiry:
    """Checks `machine` regularly while any of its keys has a deadline."""

    def __init__(self, machine: StateMachine, move_time: Callable[[], None]) -> None:
        """`move_time` orders a batch that removes expired keys, if that is this member's task."""
        self._machine, self._move_time = machine, move_time
        self._watching = False
        self._timer: asyncio.TimerHandle | None = None
        self._moved_ms: Millis | None = None

    def moved(self, time_ms: Millis) -> None:
        """A batch without commands, made at `time_ms`, is about to be executed."""
        self._moved_ms = time_ms

    def watch(self) -> None:
        """Continue with the keys that the last batch has left, and check again later."""
        if self._moved_ms is not None:
            moved_ms, self._moved_ms = self._moved_ms, None
            if self._machine.due(moved_ms):
                self._move_time()
        if not self._watching and self._machine.due(EVER_MS):
            self._watching = True
            self._look_later()

    def _look_later(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(CHECK_S, self.look)

    def stop(self) -> None:
        """Stop checking."""
        if self._timer is not None:
            self._timer.cancel()

    def look(self) -> None:
        """Check whether any key is due."""
        self._watching = False
        self._move_time()
        self.watch()
