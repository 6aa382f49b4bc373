"""The files of one SQL database in the engine, and the commands of the log that change them.

A database of an earlier version is a `legacy` file under the name of the main file.  Its conversion
is an ordinary entry on the empty store, whose pieces wait in the journal beside that file.  The
store replaces the file only when the last piece is durable, so a crash leaves the one or the other.
"""

from __future__ import annotations

import threading
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from itertools import groupby
from typing import TYPE_CHECKING, Any, Final, Self

from comitia.engine.directory import CHECKSUMS, SUFFIX
from comitia.engine.executor import BaseExecutor, Call, DatabaseHost
from comitia.engine.heap import heap_limit
from comitia.engine.messages import EngineCommand, Position, encode
from comitia.engine.pages import entries, view
from comitia.engine.pages.connection import PageConnection
from comitia.engine.pages.errors import Obsolete, PageError
from comitia.engine.pages.files import Files
from comitia.engine.pages.journal import Version
from comitia.engine.pages.overlay import Entry, Overlay
from comitia.engine.pages.store import PageStore
from comitia.engine.pages.vfs import PageVfs
from comitia.engine.sql import clock, commands, copies
from comitia.machines.file_owner import FileUnreadable

if TYPE_CHECKING:
    from comitia.engine.sql.legacy.database import LegacyDatabase

DIVERGED: Final = "diverged"
"""The subdirectory for files whose rows differed from the majority's at their conversion."""


class SqlDatabase:
    """The `DatabaseFiles` of SQL.  The writer thread executes commands; any thread may connect."""

    def __init__(self, host: DatabaseHost) -> None:
        """Open the files that exist.  Raises FileDamaged, PageError, apsw.Error and OSError."""
        self.name, self.path, self.options = host.name, host.path, host.options
        self._fail = host.fail
        self.events: list[Any] = []
        self.aside = self.path.parent / DIVERGED / self.path.name
        self._files = Files(self.path, host.fail)
        self._legacy: LegacyDatabase | None = None
        self._retired: LegacyDatabase | None = None
        self._exemption = ExitStack()  # no limit on memory may fail the statements of the log
        self._live_bytes = self._legacy_bytes = 0
        self._legacy_users = 0  # the copies and checks in progress
        self._switching = threading.RLock()  # held while the main file's name changes hands
        try:
            self._open(host)
        except BaseException:
            self._close_files()
            raise
        self.overlay = Overlay(self._store)
        self._vfs = PageVfs(self.overlay, clock.VFS)

    def _open(self, host: DatabaseHost) -> None:
        if self._files.named(CHECKSUMS).exists() and not self.path.exists():
            raise FileUnreadable(f"{self.path} is missing")
        self._store = PageStore(self._files, host.in_background, host.expected.number)
        if self.version.size:
            return
        if self.path.exists():
            self.legacy()
        elif not host.expected.number:  # it was removed, and its positions begin anew
            self._store.forget_history()
        elif not self.position.number:
            raise FileUnreadable(f"{self.path} is missing")

    @property
    def version(self) -> Version:
        """That of the applied file."""
        return self._store.snapshot.version

    @property
    def position(self) -> Position:
        """The last command that the files have."""
        legacy = self._legacy
        return max(self._store.state.position, legacy.file.position if legacy else Position())

    def connect(self, trial: bool = False) -> PageConnection:
        """Return a new connection, which the caller must close; for `trial`, see `legacy`."""
        with self._switching:
            if not (self.is_legacy or trial):
                return PageConnection(self._vfs)
            from comitia.engine.sql.legacy.database import LegacyReader

            return LegacyReader(self._vfs, self.legacy().file, readonly=not trial)

    def plain_view(self) -> view.View:
        """Return the applied contents; before the conversion, this takes a copy."""
        with closing(self.connect()) as source:
            applied = self.overlay.applied
            if applied.size or not source.db.pragma("page_count"):
                return applied
            return view.of_file(applied, copies.copy_of_legacy(self._files, source.db))

    def write_back(self) -> None:
        """Bring the main file up to date."""
        try:
            self._store.write_back_all()
        except OSError as error:  # a sync that has failed must not be tried again
            self._fail(error)

    # -- commands --

    def execute(self, batch: Sequence[EngineCommand]) -> list[Any]:
        """Execute commands of the log, and return a result for each."""
        results: list[Any] = []
        for is_legacy, group in groupby(batch, lambda each: commands.is_legacy(each.payload)):
            run = [*group]
            results += self._execute_statements(run) if is_legacy else map(self._apply, run)
        return results

    def _apply(self, command: EngineCommand) -> None:
        position = Position(command.number, command.checksum)
        if self._legacy is not None and not self._store.state.position.number:
            self._legacy.file.sync()  # the journal's position will vouch for its commands
        match commands.decode(command.payload):
            case commands.ApplyPiece(header, data, rows) if header.last and self._legacy:
                if self.is_legacy:
                    self._legacy.keep_unless_equal(rows, self.aside)
                with self._switching:
                    self._store.apply(position, header, entries.decode_changes(data))
                    self._retire_legacy()
            case commands.ApplyPiece(header, data):
                self._store.apply(position, header, entries.decode_changes(data))
            case commands.DiscardPieces():
                self._store.discard(position)
            case commands.Remove():
                with self._switching:
                    self._store.remove(position)
                    self._retire_legacy()

    # -- before the conversion --

    @property
    def is_legacy(self) -> bool:
        """Whether the rows are in a `legacy` file.  Mere reads used to create an empty one."""
        legacy = self._legacy
        return legacy is not None and legacy.file.position.number > 0

    @property
    def mismatches(self) -> int:
        """Those of the legacy file; its conversion makes the members equal."""
        legacy = self._legacy
        return legacy.mismatches if legacy else 0

    def legacy(self) -> LegacyDatabase:
        """Open or create the file on which statements are executed.  Raises Obsolete."""
        from comitia.engine.sql.legacy.database import LegacyDatabase

        with self._switching:
            if self.version.number:
                raise Obsolete("the database has been converted")
            if self._legacy is None:
                self._exemption.enter_context(heap_limit.unlimited())
                self._legacy = LegacyDatabase(self.path.parent, self.name)
            return self._legacy

    def _execute_statements(self, batch: Sequence[EngineCommand]) -> list[Any]:
        was_legacy, results = self.is_legacy, self.legacy().execute(batch)
        if not was_legacy:
            self.overlay.renew_connections()  # they have read the empty store
        return results

    def conversion_items(self, request: str) -> Iterator[Any]:
        """Answer one of the conversion's requests in `commands`."""
        with self._switching:
            if not self.is_legacy and not self.version.number:
                raise FileUnreadable(f"{self.path} is missing")
            legacy = self.legacy()
            one, other = (legacy.file.connect(readonly=True) for _ in range(2))
        with closing(one), closing(other):
            if request == commands.MEASURE:
                yield copies.size_of_copy(one)
            else:
                yield commands.Vote(legacy.digest(one), legacy.is_sound(other))
        if request == commands.CONVERT:
            empty, adopted = self.overlay.applied, self.plain_view()
            yield from Entry(entries.EMPTY, empty, adopted, adopted.layers).pieces()

    def _retire_legacy(self) -> None:
        self._retired, self._legacy = self._legacy or self._retired, None
        self._close_retired()

    def _close_retired(self) -> None:
        if self._retired is not None and not self._legacy_users:
            self._retired.close()
            self._retired = None
            self._exemption.close()

    def _using_legacy(self, items: Iterator[Any]) -> Iterator[Any]:
        """Yield `items`, which read the legacy file, and keep that open beyond a conversion."""
        with self._switching:
            self._legacy_users += 1
        try:
            yield from items
        finally:
            with self._switching:
                self._legacy_users -= 1
                self._close_retired()

    # -- see `DatabaseFiles` --

    def sync(self) -> None:
        with self._switching:
            if self._legacy is not None:
                self._legacy.file.sync()
        self._store.sync()

    def copy(self) -> Generator[tuple[str, bytes]]:
        parts = self._store.copy()
        if self.is_legacy:
            yield from self._using_legacy(self.legacy().file.copy())
        for suffix, data in parts:
            yield SUFFIX + suffix, data

    def check(self) -> Iterator[int]:
        if self.is_legacy:
            return self._using_legacy(self.legacy().file.check())
        return self._store.check()

    def contents(self) -> Iterator[int | tuple[str, bytes]]:
        if self.is_legacy:
            yield from self._using_legacy(self.legacy().file.contents())
        else:
            yield "pages", encode((self.version.id, self.version.size, self.version.digest))

    def size(self) -> int:
        self._store.write_back_if_idle()
        size = self._store.size()
        if self._switching.acquire(blocking=False):
            try:
                self._legacy_bytes = self._legacy.file.size() if self._legacy else 0
            finally:
                self._switching.release()
        return size + self._legacy_bytes

    def live_bytes(self) -> int:
        with suppress(PageError):  # any damage is reported already
            self._live_bytes = view.live_bytes(self.overlay.applied)
        legacy = self._legacy
        return self._live_bytes or (legacy.file.live_bytes() if legacy else 0)

    def close(self) -> None:
        self._vfs.unregister()
        self._close_files()

    def _close_files(self) -> None:
        self._retire_legacy()
        self._files.close()


class PageExecutor(BaseExecutor):
    """Executes the log's commands on a `SqlDatabase`; a subclass adds the clients' sessions."""

    database: SqlDatabase

    def __init__(self, database: SqlDatabase) -> None:
        self.database = database

    @classmethod
    def open(cls, host: DatabaseHost) -> Self:
        return cls(SqlDatabase(host))

    @property
    def is_acknowledged_early(self) -> bool:
        return not self.database.is_legacy

    def describe(self) -> bytes:
        return encode(None if self.database.is_legacy else self.database.version.id)

    def mismatches(self) -> int:
        return self.database.mismatches

    def alarms(self) -> dict[str, str]:
        if not (aside := self.database.aside).exists():
            return {}
        text = "holds rows that the other members did not have; compare them, then remove it"
        return {"DIVERGED": f"{aside} {text}"}

    def apply(self, commands: Sequence[EngineCommand]) -> list[Any]:
        return self.database.execute(commands)

    def read(self, request: Any, call: Call) -> Iterator[Any]:
        if request == commands.WRITE_BACK:
            self.database.write_back()
        else:
            yield from self.database.conversion_items(request)
