"""One budget per member for what clients make it hold: files, unfinished requests, unread replies.

A limit per connection or per port does not bound a process, so all ports share these.  While a pool
of memory has room, it disconnects nobody.  Beyond its limit it disconnects the clients that have
not authenticated, and those that have stopped sending or reading.  Clients that make progress go
only at twice the limit, when the alternative is that the member runs out of memory.  The largest
of them does not count for that, and stays: a single reply may have any size.

Ordinary requests cost nothing here: a connection tells a pool only when it begins to hold much, and
the pool then measures it regularly until it holds nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from operator import attrgetter
from time import monotonic
from typing import Protocol

from comitia.service.file_descriptors import DescriptorBudget
from comitia.service.input_scheduler import InputScheduler
from comitia.service.sliced_reads import SlicedReads
from comitia.system.logging import Logger
from comitia.system.memory import memory_limit

SHARE, LEAST, MOST = 16, 32 << 20, 1 << 30
"""Each pool gets this fraction of the process's memory, within these bounds in bytes."""
UNAUTHENTICATED_BYTES = 16 << 20
"""The bytes of a pool that clients may hold together before they have authenticated."""
CHECK_S = 0.25
"""How often a pool measures the connections that hold anything."""
STALLED_S = 2.0
"""A client that has made no progress for this long has stopped."""

log = Logger("comitia")


class BufferHolder(Protocol):
    """A connection: see `comitia.service.connection.ClientConnection`."""

    address: str

    @property
    def stranger(self) -> bool:
        """Return whether the client has yet to authenticate."""

    def abort(self) -> None:
        """Close at once."""


@dataclass(slots=True)
class _BufferUsage:
    size: int
    progress_s: float
    stranger: bool


class BufferPool:
    """The bytes of one kind that connections hold."""

    def __init__(
        self,
        what: str,
        limit: int,
        measure: Callable[[BufferHolder], int],
        progress: Callable[[int, int], bool],
    ) -> None:
        """`progress` tells from an earlier size and the present one whether a client is active."""
        self.what, self.limit = what, limit
        self._measure, self._progress = measure, progress
        self.size = 0
        """The bytes that all connections hold, as last measured."""
        self.disconnected = 0
        """The number of clients that were disconnected to keep the limit."""
        self._strange = 0  # the part of `size` that strangers hold
        self._held: dict[BufferHolder, _BufferUsage] = {}
        self._timer: asyncio.TimerHandle | None = None

    @property
    def has_room(self) -> bool:
        """Return whether connections may hold more than they must: at most half of the limit."""
        return self.size < self.limit // 2

    def note(self, holder: BufferHolder) -> None:
        """`holder` holds more than before; this call may abort it, or other connections."""
        self._update(holder, monotonic())
        if self.size > 2 * self.limit or self._strange > 2 * UNAUTHENTICATED_BYTES:
            self._enforce()
        self._look_later()

    def progressed(self, holder: BufferHolder) -> None:
        """The client of `holder` is active, although the size may not show it."""
        if (held := self._held.get(holder)) is not None:
            held.progress_s = monotonic()

    def forget(self, holder: BufferHolder) -> None:
        """`holder` holds nothing any more."""
        if (held := self._held.pop(holder, None)) is not None:
            self.size -= held.size
            self._strange -= held.size * held.stranger

    def _update(self, holder: BufferHolder, now_s: float) -> None:
        before, size = self._held.get(holder), self._measure(holder)
        self.forget(holder)
        if size:
            if before is not None and not self._progress(before.size, size):
                now_s = before.progress_s
            held = self._held[holder] = _BufferUsage(size, now_s, holder.stranger)
            self.size += size
            self._strange += size * held.stranger

    def _look_later(self) -> None:
        if self._timer is None and self._held:
            self._timer = asyncio.get_running_loop().call_later(CHECK_S, self._look)

    def _look(self) -> None:
        self._timer = None
        self._enforce()
        self._look_later()

    def _enforce(self) -> None:
        """Measure all connections, and abort as many as the limits demand."""
        now_s = monotonic()
        for holder in [*self._held]:
            self._update(holder, now_s)
        if self.size <= self.limit and self._strange <= UNAUTHENTICATED_BYTES:
            return
        # Well below twice the limit afterwards, so that the next request does not measure again.
        tolerated = self.limit * 3 // 2 if self.size > 2 * self.limit else 2 * self.limit
        order = sorted(self._held.items(), key=lambda e: (not e[1].stranger, e[1].progress_s))
        active = [held for _, held in order if now_s - held.progress_s <= STALLED_S]
        largest = max((h for h in active if not h.stranger), key=attrgetter("size"), default=None)
        tolerated += 0 if largest is None else largest.size
        for holder, held in order:
            if held is largest:
                continue
            if held.stranger:
                goes = self.size > self.limit or self._strange > UNAUTHENTICATED_BYTES
            else:
                stalled = now_s - held.progress_s > STALLED_S
                goes = self.size > (self.limit if stalled else tolerated)
            if goes:
                reason = f"it holds {held.size:,} of {self.size:,} bytes of {self.what}"
                log.warning("client disconnected", client=holder.address, reason=reason)
                self.disconnected += 1
                self.forget(holder)
                holder.abort()


class ClientBudget:
    """The resources that all ports of a member share."""

    def __init__(self) -> None:
        limit = min(max(memory_limit() // SHARE, LEAST), MOST)
        self.files = DescriptorBudget()
        self.scheduler = InputScheduler()
        self.sliced_reads = SlicedReads()
        self.unfinished = BufferPool(
            "unfinished requests", limit, attrgetter("unfinished"), int.__ne__
        )
        """Input that clients have sent and the member has not handed in yet."""
        self.unread = BufferPool("unread replies", limit, attrgetter("unread"), int.__gt__)
        """Replies and events that wait until their clients read."""
