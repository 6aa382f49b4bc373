"""Sets reads aside while a slow disk loads their data, so that the event loop need not wait.

A read stays linearizable if it is executed later than its read index allows.  It is set aside only
once, so that neither new writes nor a small cache can keep it from ending.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator

from comitia.machines.multiplexer import Multiplexer
from comitia.service.batching.pending import PendingBatch

POLL_S = 0.002


class ColdReads:
    """The reads that wait for `FileOwner.prefetch`, the oldest first."""

    def __init__(self, machine: Multiplexer, wake: Callable[[], None]) -> None:
        """`wake` asks for a turn, in which the caller must call `take_ready`."""
        self._machine, self._wake = machine, wake
        self.waiting: deque[tuple[Callable[[], bool], PendingBatch]] = deque()
        self._timer: asyncio.TimerHandle | None = None

    def set_aside(self, reads: PendingBatch) -> None:
        """If the primary machine would wait for its disk, take its commands out of `reads`."""
        if (is_loaded := self._machine.prefetch(reads.commands)) is not None:
            reads.move_to(cold := PendingBatch(reads.since_ms), self._machine.is_for_primary)
            self.waiting.append((is_loaded, cold))
            self._poll()

    def _poll(self) -> None:
        self.stop()
        if self.waiting:
            self._timer = asyncio.get_running_loop().call_later(POLL_S, self._poll)
            if self.waiting[0][0]():
                self._wake()

    def take_ready(self) -> Iterator[PendingBatch]:
        """Remove and yield the reads whose data are loaded."""
        while self.waiting and self.waiting[0][0]():
            yield self.waiting.popleft()[1]

    def take_older(self, since_ms: int) -> Iterator[PendingBatch]:
        """Remove and yield the reads that have arrived before `since_ms`."""
        while self.waiting and self.waiting[0][1].since_ms < since_ms:
            yield self.waiting.popleft()[1]

    def stop(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()
