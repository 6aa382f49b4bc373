"""The executor of one SQL database in the engine: it routes commands and clients' requests."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, Final

import apsw

from comitia.engine.database import Database
from comitia.engine.executor import Call, Executor
from comitia.engine.messages import EngineCommand
from comitia.engine.sql import copies, messages
from comitia.engine.sql.clock import VFS
from comitia.engine.sql.log_writer import LogWriter
from comitia.engine.sql.pool import ConnectionPool
from comitia.engine.sql.session import Session

CHECKPOINT_PAGES: Final = 8000
"""SQLite moves its write-ahead log to the main file at this size.  Each move stops the writer for
three syncs, and by default it would come after every thousand INSERTs with a random key.
"""


class SqlExecutor(Executor):
    """Executes SQL on one database.  Requests, replies and outcomes travel as encoded messages."""

    def __init__(self, database: Database) -> None:
        super().__init__(database)
        copies.remove_scratch_files(database.path)
        self._pool = ConnectionPool(partial(database.connect, readonly=False))
        self._writer = LogWriter(database, self._pool)
        self._sessions: dict[int, Session] = {}
        self._trial: Session | None = None  # belongs to the writer thread

    @classmethod
    def connect(cls, path: str, flags: int) -> apsw.Connection:
        db = apsw.Connection(path, flags, vfs=VFS, statementcachesize=256)
        db.wal_autocheckpoint(CHECKPOINT_PAGES)
        return db

    def execute_batch(self, commands: Sequence[EngineCommand]) -> list[Any]:
        self._end_trial()  # its transaction is committing, or has lost the lock
        outcomes = self._writer.execute(commands)
        return [
            messages.encode(outcome) if command.wanted else None
            for command, outcome in zip(commands, outcomes, strict=True)
        ]

    def _end_trial(self) -> None:
        if self._trial is not None:
            self._trial.end()
            self._trial = None

    def read(self, request: Any, call: Call) -> Iterator[Any]:
        """Execute a `SessionRequest`.  Those of the phase "write" come in the writer thread."""
        asked = messages.decode_request(request)
        session = self._session(asked.session)
        writes = asked.phase == "write"
        if writes and asked.begins:
            self._end_trial()
            self._trial = session
        reply = session.handle(asked, call)
        if writes and self._trial is session and session.phase != "write":
            self._trial = None
        if isinstance(asked.operation, messages.CloseSession):
            del self._sessions[asked.session]
        yield messages.encode(reply)

    def notify(self, message: Any) -> None:
        notice = messages.decode_notice(message)
        self._session(notice.session).notify(notice)  # it may overtake the first request

    def _session(self, id: int) -> Session:
        return self._sessions.get(id) or self._sessions.setdefault(
            id, Session(self.database, self._pool)
        )

    def close(self) -> None:
        for session in self._sessions.values():
            session.close()
        self._writer.close()
        self._pool.close()
