"""Reads table files into the operating system's cache before a background scan reaches them.

The binding's iterators hold the interpreter lock, so their wait for the disk would stop the event
loop, in whichever thread they run.  A plain read of a file releases that lock.
"""

from __future__ import annotations

import errno
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from comitia.machines.file_owner import FileDamaged
from comitia.system.io_thread import IOThread

STEP_BYTES: Final = 1 << 20


class Table(NamedTuple):
    """A table file, with its first and last key."""

    first: bytes
    last: bytes
    level: int
    path: Path


def read_ahead(
    rows: Iterable[tuple[bytes, bytes]], tables: Iterable[Table], begin: bytes, end: bytes
) -> Iterator[tuple[bytes, bytes] | None]:
    """Yield the `rows` of a lazy scan, and None while a thread reads.  Raises FileDamaged."""
    # A scan enters a table without notice, so each is due when it enters the one before it.
    due: list[tuple[bytes, Path]] = []
    previous: dict[int, bytes] = {}
    for table in sorted(tables):
        if table.last >= begin and table.first < end:
            due.append((previous.get(table.level, begin), table.path))
            if table.level:  # the tables of level 0 overlap, and a scan opens them all
                previous[table.level] = table.first
    due.sort(reverse=True)
    remaining, position = iter(rows), begin
    while True:
        while due and due[-1][0] <= position:
            yield from _load(due.pop()[1])
        if (row := next(remaining, None)) is None:
            return
        position = row[0]
        yield row


def _load(path: Path) -> Iterator[None]:
    thread, offset, size = IOThread("store read-ahead"), 0, STEP_BYTES
    while size == STEP_BYTES:
        job = thread.submit(partial(_read, path, offset))
        yield None
        while not job.wait(0):
            yield None
        try:
            offset += (size := job.result())
        except OSError as error:
            if error.errno == errno.EIO:
                raise FileDamaged(f"{path}: {error.strerror}") from error
            return  # the scan itself fails if it needs this table and cannot read it


def _read(path: Path, offset: int) -> int:
    with path.open("rb") as file:
        file.seek(offset)
        return len(file.read(STEP_BYTES))
