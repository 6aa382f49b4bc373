"""Watches the disk space of a store, and frees what deleted keys leave behind.

A checkpoint's links keep table files alive after a compaction has replaced them.  So the data may
take twice their size for a while, and space returns only with the next checkpoint.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from comitia.system import disk, time
from comitia.system.io_thread import IOJob, IOThread
from comitia.system.rocksdb.database import Database

RESERVE_BYTES = 128 << 20
"""The free space that two memtables and the member's log need."""
COMPACTION_BYTES: Final = 4 << 30
"""The most that is kept free for compactions between two checkpoints; at most the store's size."""
NOTICEABLE_BYTES = 16 << 20
"""Less space than this is not worth a compaction or a checkpoint of its own."""
RETRY_S = 10.0
"""While the disk is nearly full, a checkpoint this often flushes deletions and frees old tables."""


class SpaceKeeper:
    """Tells whether a database's disk is nearly full, and asks for checkpoints that free space."""

    def __init__(self, database: Database, request_checkpoint: Callable[[], None]) -> None:
        self._database, self._request_checkpoint = database, request_checkpoint
        self._prober, self._compactor = IOThread("store space"), IOThread("store compactions")
        self._probe: IOJob[int] | None = None
        self._is_low = False
        self._linked_bytes = database.size  # what the last checkpoint keeps alive
        self._retry_s = 0.0

    def note_checkpoint(self) -> None:
        """Record that a checkpoint of the present contents is being made."""
        self._linked_bytes, self._retry_s = self._database.size, time.monotonic() + RETRY_S

    def reclaim(self, begin: bytes, end: bytes) -> None:
        """Free the space of a range that was just deleted, in the background."""
        if self._database.size > NOTICEABLE_BYTES:
            self._compactor.submit(partial(self._database.compact, begin, end))

    def check(self) -> bool:
        """See `Store.check_space`.  Raises OSError."""
        size, probe = self._database.size, self._probe
        if probe is None or probe.wait(0):
            self._probe = self._prober.submit(partial(disk.free_bytes, self._database.directory))
            if probe is not None:
                self._is_low = probe.result() < RESERVE_BYTES + min(size, COMPACTION_BYTES)
        has_shrunk = size < self._linked_bytes * 3 // 4 - NOTICEABLE_BYTES
        if has_shrunk or (self._is_low and time.monotonic() > self._retry_s):
            self.note_checkpoint()
            self._request_checkpoint()
        return self._is_low

    def drain(self, within_s: float) -> None:
        """Wait up to `within_s` for running compactions, which keep the database from closing."""
        self._compactor.drain(within_s)
