"""Watches the disk space of a store, and frees what deleted keys leave behind.

A checkpoint's links keep table files alive after a compaction has replaced them.  So the data may
take twice their size for a while, and space returns only with the next checkpoint.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from comitia.machines.store import DiskSpace
from comitia.system import disk, time
from comitia.system.io_thread import IOJob, IOThread

if TYPE_CHECKING:
    from comitia.system.rocksdb.database import Database

RESERVE_BYTES = 128 << 20
"""The free space that two memtables and the member's log need."""
COMPACTION_BYTES: Final = 4 << 30
"""The most that is kept free for compactions between two checkpoints; at most the store's size."""
NOTICEABLE_BYTES = 16 << 20
"""Less space than this is not worth a compaction or a checkpoint of its own."""
MAX_DROPS = 200
"""The deleted ranges that may pile up in a small store: each one slows down all later reads."""
RETRY_S = 10.0
"""While the disk is nearly full, a checkpoint this often flushes deletions and frees old tables."""


class SpaceKeeper:
    """Tells whether a database's disk is nearly full, and when a checkpoint would free space."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._prober, self._compactor = IOThread("store space"), IOThread("store compactions")
        self._probe: IOJob[int] | None = None
        self._is_low = False
        self._linked_bytes = database.size  # the most that a checkpoint may keep alive
        self._peak_bytes = 0  # of the data, since space was last reclaimable
        self._drops = 0  # since the last compaction
        self._retry_s = 0.0

    def note_checkpoint(self) -> None:
        """Record that a checkpoint of the present contents is being made.

        It may not replace a larger one: a member keeps only the first checkpoint of a slot.
        """
        self._linked_bytes = max(self._linked_bytes, self._database.size)
        self._retry_s = time.monotonic() + RETRY_S

    def reclaim(self, begin: bytes, end: bytes) -> None:
        """Free the space of a range that was just deleted, in the background."""
        self._drops += 1
        if self._database.size > NOTICEABLE_BYTES or self._drops >= MAX_DROPS:
            self._drops = 0
            self._compactor.submit(partial(self._database.compact, begin, end))

    def check(self, data_bytes: int) -> DiskSpace:
        """See `Store.check_space`.  Raises OSError."""
        size, probe = self._database.size, self._probe
        if probe is None or probe.wait(0):
            self._probe = self._prober.submit(partial(disk.free_bytes, self._database.directory))
            if probe is not None:
                self._is_low = probe.result() < RESERVE_BYTES + min(size, COMPACTION_BYTES)
        # Freeing space takes two checkpoints.  The first flushes the deletions, which starts a
        # compaction, and the second releases the tables that this compaction has replaced.
        has_shrunk = _shrunk(data_bytes, self._peak_bytes) or _shrunk(size, self._linked_bytes)
        if is_due := has_shrunk or (self._is_low and time.monotonic() > self._retry_s):
            self._linked_bytes, self._peak_bytes = size, 0
            self.note_checkpoint()
        self._peak_bytes = max(self._peak_bytes, data_bytes)
        return DiskSpace(self._is_low, is_due)

    def drain(self, within_s: float) -> None:
        """Wait up to `within_s` for running compactions, which keep the database from closing."""
        self._compactor.drain(within_s)


def _shrunk(now_bytes: int, before_bytes: int) -> bool:
    return now_bytes < before_bytes * 3 // 4 - NOTICEABLE_BYTES
