"""The commands that clients of one member have under way, and two rules for them.

- *Flow control*: the commands under way are limited by their bytes and by their work, so that a new
  command never waits behind much.  Beyond the limit, clients wait for their turn.
- *Giving up*: commands that have waited longer than `deadline_ms` are given up.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from comitia.node.config import TIMEOUT_MS

MAX_IN_FLIGHT_BYTES, MAX_COMMANDS = 16 << 20, 30_000
"""The most bytes and commands under way, even before the member knows what they cost."""
MIN_IN_FLIGHT_BYTES, WORK_S = 4 << 10, 0.1
"""The limit is what the member has lately executed in this time, but at least this many bytes."""
INITIAL_IN_FLIGHT_BYTES = 128 << 10
"""The limit of a member that measures its work, until it has done some."""
TICK_S = 0.1


class FlowControl:
    """Counts the commands of clients, from their arrival to their answer."""

    def __init__(self, deadline_ms: int = TIMEOUT_MS) -> None:
        self.deadline_ms = deadline_ms
        self.waiting = 0
        """Commands that the node has not received yet."""
        self.awaited = 0
        """How many commands will wait once all clients just answered have sent new ones."""
        self.full = False
        """Whether too much is under way."""
        self.limit = MAX_IN_FLIGHT_BYTES
        """The bytes of commands that may be under way, at their recent cost."""
        self._worked, self._worked_s = 0.0, 0.0  # recent bytes, and the time of their execution
        self.commands = self.size = 0
        """The number of commands under way, and their approximate bytes."""
        self.total = 0
        """The number of commands answered since the start."""
        self.give_up: Callable[[], None] = lambda: None
        """Called regularly while any command is under way: some may have waited too long."""
        self._resume: list[Callable[[], None]] = []
        self.ticking = False
        """Whether a call of `give_up` is scheduled."""
        self.for_others = False
        """Whether other members wait for decisions, which then must not wait for clients."""

    def came(self, commands: int, size: int) -> None:
        """Clients have sent this many commands."""
        self.waiting += commands
        self.commands += commands
        self.size += size
        if self.size > self.limit or self.commands > MAX_COMMANDS:
            self.full = True
        if not self.ticking:
            self._tick_later()

    def answered(self, commands: int, size: int) -> None:
        """This many commands have their replies."""
        self.commands -= commands
        self.total += commands
        self.awaited = max(self.awaited, self.waiting) + commands
        self.release(size)

    # Flow control.

    def hold(self, size: int) -> None:
        """A front door keeps commands of this many bytes back, until it calls `release`."""
        self.came(0, size)

    def release(self, size: int) -> None:
        """This many bytes are no longer under way."""
        self.size -= size
        if self.full and self.size <= self.limit and self.commands <= MAX_COMMANDS:
            self.full = False
            for resume in self._resume:
                resume()

    def worked(self, size: int, took_s: float) -> None:
        """Commands of `size` bytes took this long to execute and to answer."""
        self._worked += size
        self._worked_s += took_s
        if self._worked_s >= WORK_S / 4 or self._worked >= self.limit:
            worked_s = max(self._worked_s, 1e-6)
            limit = int(self._worked * WORK_S / worked_s)
            self.limit = min(max(limit, MIN_IN_FLIGHT_BYTES), MAX_IN_FLIGHT_BYTES)
            weight = min(1 / 2, WORK_S / 8 / worked_s)  # a single slow command is soon forgotten
            self._worked, self._worked_s = self._worked * weight, worked_s * weight

    def on_room(self, resume: Callable[[], None]) -> None:
        """Call `resume` whenever `full` has become False again."""
        self._resume.append(resume)

    # Giving up.

    def _tick_later(self) -> None:
        self.ticking = True
        asyncio.get_running_loop().call_later(TICK_S, self._on_tick)

    def _on_tick(self) -> None:
        self.ticking = False
        self.give_up()
        if self.commands and not self.ticking:
            self._tick_later()
