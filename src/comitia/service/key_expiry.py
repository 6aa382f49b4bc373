"""Active expiry: removes expired keys that no client touches, so that they free their memory.

Every batch in the log removes some keys whose deadline has passed.  For the rest, the leader
proposes empty batches: one per second while any key is due, and the next at once if that one left
some behind.  So one log entry removes hundreds of keys, and nothing is written while none expires.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from comitia.machines.state_machine import Millis, StateMachine

CHECK_S = 1.0
"""How often a member checks whether any key has expired."""
EVER_MS = 1 << 62
"""A time after every deadline."""


class KeyExpiry:
    """Checks a state machine for expired keys, as long as any of its keys has a deadline."""

    def __init__(self, machine: StateMachine, advance_time: Callable[[], None]) -> None:
        """`advance_time` proposes an empty batch, if this member leads and some key is due."""
        self._machine, self._advance_time = machine, advance_time
        self._watching = False
        self._timer: asyncio.TimerHandle | None = None
        self._advanced_ms: Millis | None = None

    def advanced(self, time_ms: Millis) -> None:
        """Record that an empty batch of this member, made at `time_ms`, is about to be executed."""
        self._advanced_ms = time_ms

    def watch(self) -> None:
        """Continue the removal of expired keys; call this after the state machine has changed.

        If this member's last empty batch left expired keys behind, propose another.  If any key has
        a deadline, make sure that the timer runs.
        """
        if self._advanced_ms is not None:
            advanced_ms, self._advanced_ms = self._advanced_ms, None
            if self._machine.due(advanced_ms):
                self._advance_time()
        if not self._watching and self._machine.due(EVER_MS):
            self._watching = True
            self._check_later()

    def _check_later(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(CHECK_S, self.check)

    def stop(self) -> None:
        """Stop checking."""
        if self._timer is not None:
            self._timer.cancel()

    def check(self) -> None:
        """Propose an empty batch if any key is due, and set the timer again."""
        self._watching = False
        self._advance_time()
        self.watch()
