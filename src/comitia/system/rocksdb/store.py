"""A `Store` on RocksDB that keeps a member in touch with its peers, however slow the disk is.

*Reads* run in a thread.  The event loop waits for them, since the next command needs their result.
Meanwhile it tells the peers that the member is busy but alive, so they elect no other leader.

*Writes* go straight to RocksDB's memory.  While RocksDB refuses them because it is behind, or while
a checkpoint is being made, they queue up for a second thread, and reads find them in the *backlog*.
If the backlog grows too large, the member applies no further commands until it is written.
"""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from heapq import merge
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

from sortedcontainers import SortedDict

from comitia.kernel.coverage_marks import mark
from comitia.machines.file_owner import FileDamaged, FileError, FileHost
from comitia.machines.store import Changes, DiskSpace, StoreView, View
from comitia.system import time
from comitia.system.io_thread import CLOSING_S, IOJob, IOThread
from comitia.system.rocksdb import checkpoints, verification
from comitia.system.rocksdb.read_ahead import Table, read_ahead
from comitia.system.rocksdb.space import SpaceKeeper

if TYPE_CHECKING:
    from comitia.system.rocksdb.database import Database

T = TypeVar("T")

BACKLOG_BYTES = 16 << 20
"""The size of the backlog at which the delivery of commands pauses."""
ROW_BYTES: Final = 150
"""What a row in the backlog takes beyond its key and value."""
RETRY_S: Final = 0.02
"""The pause before a refused write is tried again."""
NOTIFY_S: Final = 0.03
"""The peers are notified whenever the event loop has waited this long for the disk, in total."""
SILENT_S, HUNG_S = 5.0, 60.0
"""When one read has taken this long, the member lets its peers elect a leader; and it stops."""


class RocksStore:
    """The store in one working directory.  `Store` documents the methods."""

    def __init__(self, database: Database, host: FileHost) -> None:
        self._database, self._host = database, host
        self._reader, self._writer = IOThread("store reads"), IOThread("store writes")
        self._space = SpaceKeeper(database)
        self._backlog: SortedDict[bytes, bytes | None] = SortedDict()
        self._backlog_bytes = 0
        self._last_job: IOJob[Any] | None = None  # of the writer, until the backlog is cleared
        self._waited_s = 0.0
        self._closed = False
        self._failure: FileError | None = None

    # -- reading --

    def get(self, keys: Sequence[bytes]) -> list[bytes | None]:
        self._check()
        job = self._reader.submit(partial(self._guarded, self._database.get, keys))
        if not self._wait(job, HUNG_S):
            hung = f"{self._database.directory}: the disk has not answered for {HUNG_S:g} s"
            raise self._fail(FileError(hung))
        values, backlog = job.result(), self._backlog
        return [*map(backlog.get, keys, values)] if backlog else values

    def _wait(self, job: IOJob[Any], within_s: float) -> bool:
        """Wait up to `within_s` for `job`, and notify the peers; return whether it has ended."""
        # It counts rounds and not seconds, or a process that was suspended would blame its disk.
        for round in range(int(within_s / NOTIFY_S)):
            before_s = time.monotonic()
            ended = job.wait(NOTIFY_S)
            if round * NOTIFY_S < SILENT_S:
                self._waited(time.monotonic() - before_s)
            if ended:
                return True
        return False

    def _waited(self, seconds: float) -> None:
        # The member's watchdog counts processor time, so it does not notice a wait for the disk.
        self._waited_s += seconds
        if self._waited_s >= NOTIFY_S:
            self._waited_s = 0.0
            self._host.at_work()

    def scan(self, begin: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        self._check()
        stored = self._database.iterator(end).scan(begin, end)
        before_s = time.monotonic()
        try:
            for row in _overlaid(stored, self._backlog, begin, end):
                if (now_s := time.monotonic()) - before_s > NOTIFY_S:
                    self._waited(now_s - before_s)
                    before_s = now_s
                yield row
        except FileError as error:
            raise self._fail(error) from None
        finally:
            self._waited(time.monotonic() - before_s)

    def view(self) -> StoreView:
        self._check()
        database = self._database
        return _StoreView(database.iterator(), database.tables(), self._backlog.copy(), self._fail)

    @property
    def size(self) -> int:
        return 0 if self._closed else self._database.size

    # -- writing --

    def write(self, changes: Changes) -> None:
        self._check()
        if self._last_job is None and self._guarded(self._database.write, changes):
            return
        self._queue(self._write_patiently, changes, None)
        mark("store.write-queued")
        self._backlog.update(changes)
        self._backlog_bytes += sum([ROW_BYTES + len(k) + len(v or b"") for k, v in changes.items()])
        if self._backlog_bytes > BACKLOG_BYTES:
            self._host.pause_delivery(True)
            self._writer.submit(partial(self._host.pause_delivery, False))

    def drop(self, begin: bytes, end: bytes) -> None:
        self._queue(self._write_patiently, {}, (begin, end))

    def _write_patiently(self, changes: Changes, dropped: tuple[bytes, bytes] | None) -> None:
        while not self._closed and not self._database.write(changes, dropped):
            time.sleep(RETRY_S)
        if dropped is not None and not self._closed:
            self._space.reclaim(*dropped)

    def _queue(self, work: Callable[..., T], *arguments: object) -> IOJob[T]:
        job = self._last_job = self._writer.submit(partial(self._guarded, work, *arguments))
        return job

    def drain(self) -> None:
        while self._last_job is not None:
            self._wait(self._last_job, HUNG_S)
            self._check()

    def checkpoint(self, directory: str) -> Iterator[bytes]:
        self._check()
        self._space.note_checkpoint()
        # Later writes queue up behind this job, so the copy has exactly the present contents.
        return _awaited(self._queue(self._save, Path(directory)))

    def _save(self, directory: Path) -> bytes:
        if self._closed:  # writes before this job may have been left out
            raise OSError("the store is closed")
        self._database.flush()
        # An OSError spoils only this checkpoint: the member tries another later.
        return checkpoints.save(self._database.directory, directory)

    def check_space(self, data_bytes: int) -> DiskSpace:
        if self._closed or self._failure is not None:
            return DiskSpace()
        try:
            self._database.write({})  # it fails after a flush or a compaction has
            return self._space.check(data_bytes)
        except FileError as error:
            self._fail(error)
        except OSError as error:
            kind = FileDamaged if isinstance(error, FileNotFoundError) else FileError
            self._fail(kind(f"{self._database.directory}: {error.strerror}"))
        return DiskSpace(is_low=True)

    def check_files(self) -> Iterator[int]:
        self._check()
        try:
            yield from verification.check_store(self._database.directory)
        except FileDamaged as error:
            if self._closed:
                raise FileError("a snapshot has replaced the store") from error
            raise self._fail(error) from None

    def check_checkpoint(self, directory: str) -> Iterator[int]:
        return verification.check_checkpoint(Path(directory), self._database.directory.parent)

    def close(self) -> None:
        if not self._closed:
            self._closed = True
            self._wait(self._writer.submit(self._remove), CLOSING_S)

    def _remove(self) -> None:
        self._space.drain(CLOSING_S)
        with contextlib.suppress(FileError):  # closing flushes, but nobody reads these files again
            self._database.close()
        if not isinstance(self._failure, FileDamaged):  # the repair keeps it aside
            shutil.rmtree(self._database.directory, ignore_errors=True)

    # -- failures --

    def _check(self) -> None:
        """Clear the backlog if all of it is written; raise the store's failure if it has one."""
        written = self._last_job is not None and self._last_job.wait(0)
        if self._failure is not None:  # checked second: the job may have ended by failing
            raise self._failure
        if written:
            self._backlog, self._backlog_bytes, self._last_job = SortedDict(), 0, None

    def _guarded(self, work: Callable[..., T], *arguments: object) -> T:
        """Call `work`, in any thread, unless the store has failed; its failure is the store's."""
        if self._failure is not None:  # a checkpoint after a lost write would be wrong
            raise self._failure
        try:
            return work(*arguments)
        except FileError as error:
            raise self._fail(error) from None
        except MemoryError as error:
            raise self._fail(FileError(f"{self._database.directory}: out of memory")) from error

    def _fail(self, error: FileError) -> FileError:
        """Tell the member, even if the caller, such as a timer, loses the returned error."""
        if self._failure is None:
            self._failure = error
            if not isinstance(error, FileDamaged):
                self._host.fail(error)
            elif not self._closed:  # an old view may miss the files of a replaced store
                self._host.report_damage(str(error))
        return error


class _StoreView:
    """A `View` of the database together with the backlog of its moment."""

    def __init__(
        self,
        stored: View,
        tables: list[Table],
        backlog: SortedDict[bytes, bytes | None],
        fail: Callable[[FileError], FileError],
    ) -> None:
        self._stored, self._tables, self._backlog, self._fail = stored, tables, backlog, fail

    def scan(self, begin: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        try:
            yield from _overlaid(self._stored.scan(begin, end), self._backlog, begin, end)
        except FileError as error:
            raise self._fail(error) from None

    def scan_in_background(self, begin: bytes, end: bytes) -> Iterator[tuple[bytes, bytes] | None]:
        try:
            yield from read_ahead(self.scan(begin, end), self._tables, begin, end)
        except FileError as error:
            raise self._fail(error) from None


def _overlaid(
    stored: Iterable[tuple[bytes, bytes]],
    backlog: SortedDict[bytes, bytes | None],
    begin: bytes,
    end: bytes,
) -> Iterable[tuple[bytes, bytes]]:
    """Return the rows `stored` of a range, as they are after the changes in `backlog`."""
    if not backlog:
        return stored
    changed = ((key, backlog[key]) for key in backlog.irange(begin, end, (True, False)))
    return merge(
        (row for row in stored if row[0] not in backlog),
        ((key, value) for key, value in changed if value is not None),
    )


def _awaited(job: IOJob[bytes]) -> Iterator[bytes]:
    while not job.wait(0):
        yield b""
    yield job.result()
