"""Stands in for RocksDB below the disk store, whose cache, backlog and checkpoints stay real.

RocksDB's threads obey no seed and do not survive a fork, and its writes pass no seam.  This class
has the interface of `comitia.system.rocksdb.database.Database`, and files with the same roles.
"""

from __future__ import annotations

import os
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random
from zlib import crc32

import msgspec

from comitia.machines.file_owner import FileError
from comitia.machines.store import Changes
from comitia.system import disk
from comitia.system.fsync import sync
from comitia.system.rocksdb.read_ahead import Table

STALLS = 0.05
"""The probability that a write is refused, as if compactions had to catch up."""
MANIFEST = "MANIFEST-1"
Rows = dict[bytes, bytes]


class SimulatedDatabase:
    """Keeps its rows in memory; each flush writes all of them to a new table file."""

    def __init__(self, directory: Path, create: bool, rng: Random) -> None:
        self.directory, self._rng = directory, rng
        self._number = self._checksum = 0
        self._rows: Rows = {}
        if not create:
            self._number, self._checksum = map(int, (directory / MANIFEST).read_text().split())
            if (
                not self._table.exists()
                or crc32(data := self._table.read_bytes()) != self._checksum
            ):
                raise FileError(f"{self._table.name} is missing or damaged")
            self._rows = msgspec.msgpack.decode(data, type=Rows)

    @property
    def _table(self) -> Path:
        return self.directory / f"{self._number:06}.sst"

    def get(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return [*map(self._rows.get, keys)]

    def write(self, changes: Changes, dropped: tuple[bytes, bytes] | None = None) -> bool:
        if self._rng.random() < STALLS:
            return False
        for key, value in changes.items():
            if value is None:
                self._rows.pop(key, None)
            else:
                self._rows[key] = value
        if dropped is not None:
            for key, _ in self.iterator().scan(*dropped):
                del self._rows[key]
        return True

    def iterator(self, end: bytes | None = None) -> RowView:
        return RowView(self._rows)

    def tables(self) -> list[Table]:
        return []  # all rows are in memory

    def flush(self) -> None:
        old, data = self._table, msgspec.msgpack.encode(dict(sorted(self._rows.items())))
        self._number, self._checksum = self._number + 1, crc32(data)
        fd = os.open(self._table, os.O_WRONLY | os.O_CREAT, 0o640)
        try:
            disk.write(fd, data)
            sync(fd)
        except OSError as error:
            raise FileError(f"{self._table.name}: {error.strerror}") from error
        finally:
            os.close(fd)
        (self.directory / MANIFEST).write_text(f"{self._number} {self._checksum}")
        (self.directory / "CURRENT").write_text(f"{MANIFEST}\n")
        old.unlink(missing_ok=True)

    def compact(self, begin: bytes, end: bytes) -> None:
        """Do nothing: a table has no deleted keys."""

    @property
    def size(self) -> int:
        return sum(map(len, self._rows.values()))

    def close(self) -> None:
        """Do nothing: no file stays open."""


class RowView:
    """The rows of a `SimulatedDatabase` at one moment."""

    def __init__(self, rows: Rows) -> None:
        self._rows = sorted(rows.items())

    def scan(self, begin: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        rows = self._rows
        return iter(rows[bisect_left(rows, (begin,)) : bisect_left(rows, (end,))])
