"""One client's state in the engine: its open result, its transaction and its temporary tables.

A transaction that writes is a *trial run*: it executes in a real SQLite transaction, so that the
client sees its own changes, and always ends in a rollback.  What it has recorded reaches the
database only through the log.
"""

from __future__ import annotations

import os
import queue
from collections.abc import Callable
from functools import partial
from typing import BinaryIO, Final

import apsw

from comitia.engine.database import Database
from comitia.engine.executor import Call as EngineCall
from comitia.engine.sql import copies, functions, messages
from comitia.engine.sql.authorizer import Mode
from comitia.engine.sql.changeset import ChangesetRecorder
from comitia.engine.sql.connection import (
    STATEMENT_ERRORS,
    Connection,
    Rows,
    is_conflict,
    outcome_digest,
)
from comitia.engine.sql.errors import failure, lock_lost, time_is_up
from comitia.engine.sql.messages import Notice, Phase, SessionReply, SessionRequest, encode
from comitia.engine.sql.pool import ConnectionPool
from comitia.engine.sql.reads import NotedRead, ReadSet, fetch
from comitia.system import disk, time
from comitia.wire.hrana import Call, Chunk, Col, Error, Return, StmtResult

EXPORT_CHUNK: Final = 1 << 20
MAX_CONNECTIONS: Final = 250
"""The most that sessions may hold of one database; each has descriptors and a cache of 2 MB."""
_POLL_S: Final = 0.1
_MOST_PAGES: Final = 2**32 - 2
_CLIENT_SHORTAGES: Final = (apsw.FullError, apsw.NoMemError, apsw.BusyError, apsw.InterruptError)
"""These fail only the request, because no other member executes it."""


class Session:
    """Executes the requests of one stream, one at a time, in any thread."""

    def __init__(self, database: Database, pool: ConnectionPool) -> None:
        self._database, self._pool = database, pool
        self.phase: Phase = "autocommit"
        self._connection: Connection | None = None
        self._rows: Rows | None = None
        self._noted: NotedRead | None = None  # belongs to `_rows`
        self._reads: ReadSet | None = None
        self._recorder: ChangesetRecorder | None = None
        self._pages_at_begin: int | None = None  # of the trial run
        self._temporary_tables: bytes | None = None
        self._export: BinaryIO | None = None
        self._interrupted = 0  # the serial number of the last request that must stop
        self._notices: queue.SimpleQueue[Notice] = queue.SimpleQueue()

    def notify(self, notice: Notice) -> None:
        """Receive an interrupt or a function's result, while a request may be running."""
        if notice.returned is None:
            self._interrupted = notice.serial
        else:
            self._notices.put(notice)

    def handle(self, request: SessionRequest, call: EngineCall) -> SessionReply:
        """Execute `request`.  An exception means that this member's file is damaged."""
        deadline = time.monotonic() + request.time_limit

        def should_stop() -> bool:
            cancelled = self._interrupted == request.serial or call.cancelled
            return cancelled or time.monotonic() > deadline

        reply = SessionReply()
        if not isinstance(request.operation, messages.NextPage):
            self._close_rows()
        if self._handle_without_sql(request):
            return reply
        if self._connection is None and self._pool.lent >= MAX_CONNECTIONS:
            text = f"{MAX_CONNECTIONS} transactions and results are open at this member"
            return SessionReply(error=failure("SQLITE_BUSY", f"database is locked: {text}").error)
        connection = self._connection = self._connection or self._pool.take(request.profile)
        connection.should_stop = should_stop
        try:
            if connection.profile != request.profile:
                connection.configure(request.profile)
            self._enter_phase(connection, request)
            connection.caller = partial(self._call, request, call, should_stop)
            self._handle(connection, request, reply)
        except (*STATEMENT_ERRORS, OSError) as error:
            if connection.is_member_failure(error) and not _is_shortage(error):
                raise
            reply.error = _explain(connection, error)
            if time.monotonic() > deadline and reply.error.errno == apsw.SQLITE_INTERRUPT:
                reply.error = time_is_up("statement", request.time_limit).error
            if self._noted is not None:
                self._noted.failed = True
                self._noted.digest.update(reply.error.message.encode())
            self._close_rows()
        connection.caller = connection.should_stop = None
        if self._rows is None and not connection.db.in_transaction:
            self.end()
        reply.phase = self.phase
        reply.violations = self.phase == "write" and connection.violates_foreign_keys
        return reply

    def _handle_without_sql(self, request: SessionRequest) -> bool:
        match request.operation:
            case messages.End(save_temporary=False):
                self.end()
            case messages.CloseSession():
                self.close()
            case _:
                return False
        return True

    def _handle(self, connection: Connection, request: SessionRequest, reply: SessionReply) -> None:
        match request.operation:
            case messages.Query(statement, paged, want_rows):
                self._noted = self._reads.note(statement) if self._reads else None
                self._rows = connection.query(statement)
                if self._noted is not None:
                    self._noted.digest.update(encode(self._rows.cols))
                reply.result = self._fetch(paged, want_rows)
            case messages.NextPage():
                reply.result = self._fetch(paged=True)
            case messages.Try() as write:
                self._try(connection, write, reply)
            case messages.Prepare(sql):
                connection.db.execute("SELECT 1 FROM sqlite_schema LIMIT 0")  # loads the schema
                reply.result = connection.describe(sql, fresh=True)
            case messages.End():
                self._temporary_tables = connection.db.serialize("temp")
                connection.rollback()
            case messages.RestoreTemporary():
                self._restore_temporary_tables(connection)
            case messages.ExportChunk(offset):
                reply.result = self._export_chunk(connection, request.session, offset)
            case messages.ListFunctions():
                reply.functions = functions.load(request.setup).functions
            case messages.DigestRows():
                with connection.db:
                    digest = copies.digest_rows(connection.db)
                reply.result = StmtResult([Col("digest")], [(digest,)])

    # -- transactions --

    def _enter_phase(self, connection: Connection, request: SessionRequest) -> None:
        if not request.begins:
            if request.phase != self.phase:  # the log has overtaken it, or the engine is a new one
                raise lock_lost()
        elif request.phase == "read":
            self._reads, self.phase = ReadSet(connection), "read"
        else:
            reads, self._reads = self._reads, None
            connection.rollback()
            connection.begin()
            if reads is not None and not reads.holds(connection):
                connection.rollback()
                raise failure(
                    "SQLITE_BUSY_SNAPSHOT",
                    "database is locked: another transaction has changed rows that this one has "
                    "read; repeat it, or begin it with BEGIN IMMEDIATE",
                )
            self.phase = "write"
            self._limit_growth(connection.db)
        for sql in request.savepoints:
            connection.db.execute(sql)
            if self._recorder is not None:
                self._recorder.schema_may_have_changed()

    def _limit_growth(self, db: apsw.Connection) -> None:
        """Make a trial run fail before it fills the disk, which the member's log needs too.

        A commit needs the space twice: in SQLite's write-ahead log, and in the main file.
        """
        pages = self._pages_at_begin = db.execute("PRAGMA main.page_count").get
        room = disk.free_bytes(self._database.path.parent) // 3 // self._database.page_bytes
        db.execute(f"PRAGMA main.max_page_count = {pages + room}", can_cache=False).fetchall()

    def _try(self, connection: Connection, write: messages.Try, reply: SessionReply) -> None:
        db, statement = connection.db, write.statement
        assert self.phase == "write"
        connection.reusable = connection.reusable and not write.temporary
        ask = connection.caller
        assert ask is not None

        def recording(call: Call) -> Return:
            statement.returns.append(ask(call))
            return statement.returns[-1]

        connection.caller = recording
        execute = partial(connection.execute, statement, Mode.TRIED_WRITE)
        db.execute("SAVEPOINT statement")
        before = db.total_changes()
        try:
            if write.changeset:
                self._recorder = self._recorder or ChangesetRecorder(connection)
                reply.result, recorded = self._recorder.record(statement, execute)
            else:
                reply.result, recorded = execute(), [statement]
                if connection.has_virtual_tables:  # an error there must undo the statement too
                    connection.flush_virtual_tables()
                statement.expected = outcome_digest(statement, reply.result)
        except STATEMENT_ERRORS as error:
            connection.should_stop = None
            if write.changeset or not (db.in_transaction and isinstance(error, apsw.Error)):
                _undo_statement(db)
                raise
            conflict = Error("", errno=getattr(error, "extendedresult", 1))
            if not is_conflict(conflict) or db.total_changes() == before:
                _undo_statement(db)
                raise
            # OR FAIL and executemany keep the rows before the conflict, so members must repeat it.
            statement.expected = outcome_digest(statement, conflict)
            reply.error, recorded = connection.explain(error), [statement]
        db.execute("RELEASE statement")
        reply.recorded = list(map(encode, recorded))
        pages = db.execute("PRAGMA main.page_count").get - self._pages_at_begin
        reply.growth = pages * self._database.page_bytes

    def end(self) -> None:
        """Close the result and roll back the transaction."""
        self._close_rows()
        self.phase, self._reads, self._recorder = "autocommit", None, None
        if (connection := self._connection) is not None:
            connection.rollback()
            if self._pages_at_begin is not None:  # the log's commands may get this connection
                self._pages_at_begin = None
                connection.db.execute(f"PRAGMA main.max_page_count = {_MOST_PAGES}").fetchall()
            if connection.reusable:
                self._connection = None
                self._pool.give_back(connection)

    def close(self) -> None:
        """Release everything."""
        self.end()
        if self._connection is not None:
            self._pool.give_back(self._connection)
        if self._export is not None:
            self._export.close()
        self._connection = self._export = None

    def _restore_temporary_tables(self, connection: Connection) -> None:
        image, self._temporary_tables = self._temporary_tables, None
        if image:
            source = apsw.Connection(":memory:")
            source.deserialize("main", image)
            with connection.db.backup("temp", source, "main") as backup:
                backup.step()
            source.close()

    # -- results --

    def _fetch(self, paged: bool, want_rows: bool = True) -> StmtResult:
        if self._rows is None:
            raise failure("SQLITE_MISUSE", "the result is closed")
        result = fetch(self._rows, self._noted, paged, want_rows)
        if not result.more:
            self._close_rows()
        return result

    def _close_rows(self) -> None:
        rows, self._rows, self._noted = self._rows, None, None
        if rows is not None:
            rows.close()

    def _export_chunk(self, connection: Connection, session: int, offset: int) -> Chunk:
        if offset == 0:
            if self._export is not None:
                self._export.close()
            self._export = copies.export(self._database, connection.db, session)
        if self._export is None or self._export.closed:
            raise failure("SQLITE_MISUSE", "an export begins at the offset 0")
        size = os.fstat(self._export.fileno()).st_size
        data = os.pread(self._export.fileno(), EXPORT_CHUNK, offset)
        if not (more := offset + len(data) < size):
            self._export.close()
        return Chunk(data, size, more)

    # -- the program's functions --

    def _call(
        self,
        request: SessionRequest,
        channel: EngineCall,
        should_stop: Callable[[], bool],
        call: Call,
    ) -> Return:
        answer = functions.load(request.setup).answer(call)
        if answer is None and not should_stop():
            channel.send(call)
        while answer is None:
            if should_stop():
                raise failure("SQLITE_INTERRUPT", "interrupted")
            try:
                notice = self._notices.get(timeout=_POLL_S)
            except queue.Empty:
                continue
            answer = notice.returned if notice.serial == request.serial else None
        if self._reads is not None:
            self._reads.note_return(answer)
        return answer


def _undo_statement(db: apsw.Connection) -> None:
    if db.in_transaction:
        db.execute("ROLLBACK TO statement; RELEASE statement")


def _is_shortage(error: BaseException) -> bool:
    return isinstance(error, (*_CLIENT_SHORTAGES, OSError))


def _explain(connection: Connection, error: BaseException) -> Error:
    if isinstance(error, OSError):
        return failure("SQLITE_FULL", f"the member cannot write a scratch file: {error}").error
    return connection.explain(error)
