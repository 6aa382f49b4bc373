"""Pauses the commands of one member's clients, or only their writes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import Protocol

from comitia.machines.redis.command_spec import Command

MAX_PAUSE_S = 1e9


class PausedClient(Protocol):
    """A client that waits."""

    def released(self) -> None:
        """Continue."""


class ClientPause:
    """The pause of one door."""

    def __init__(self) -> None:
        self.on = False
        self._all = False  # or only writing clients
        self._until_s = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._held: dict[PausedClient, None] = {}

    def __len__(self) -> int:
        """Return how many clients wait for its end."""
        return len(self._held)

    def begin(self, ms: int, everything: bool) -> None:
        """Pause clients for this long; a longer present pause stays."""
        now_s = time.monotonic()
        self._all = everything or (self.on and self._all)
        self._until_s = max(self._until_s if self.on else 0, now_s + min(ms / 1000, MAX_PAUSE_S))
        self.on = True
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(self._until_s - now_s, self.end)

    def end(self) -> None:
        """End the pause: all clients continue."""
        self.on = False
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        held, self._held = self._held, {}
        for connection in held:
            connection.released()

    def holds(self, command: Command, queued: Sequence[Command]) -> bool:
        """Return whether `command` has to wait.  If it is EXEC, it executes the `queued` commands.

        In Redis, PFCOUNT counts as a write, too: it stores its result.
        """
        if command.name in ("CLIENT|PAUSE", "CLIENT|UNPAUSE"):
            return False
        executed = queued if command.name == "EXEC" else (command,)
        return self._all or any(each.writes or each.name == "PFCOUNT" for each in executed)

    def hold(self, connection: PausedClient) -> None:
        """Notify `connection` when it may continue."""
        self._held[connection] = None

    def leave(self, connection: PausedClient) -> bool:
        """End the wait of `connection`; return whether it was waiting."""
        return self._held.pop(connection, False) is None
