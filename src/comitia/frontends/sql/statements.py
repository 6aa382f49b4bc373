"""Executes the statements of one stream, each by the cheapest way that is safe for it.

| statement | way |
|---|---|
| a read outside a transaction | a read barrier, then this member's engine |
| a write outside a transaction | one command in the log, without the lock |
| one that has a query, does much, or needs what only this member has | a transaction of its own |
| anything in a transaction | see `transaction.py` |
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any, Final

from comitia.engine.sql import messages
from comitia.engine.sql.errors import failure, time_is_up
from comitia.engine.sql.messages import NEEDS_TRIAL, Operation, Outcome, SessionReply, Statement
from comitia.frontends.sql.classification import Classification, Kind
from comitia.frontends.sql.databases import PIECE, sqlite_version
from comitia.frontends.sql.engine_session import EngineSession
from comitia.frontends.sql.free_space import require_everywhere
from comitia.frontends.sql.settings import StreamSettings, single_value
from comitia.frontends.sql.transaction import Transaction
from comitia.wire.hrana import UNAVAILABLE, Error, HranaError, StmtResult

_STORED_PRAGMAS: Final = ("application_id", "user_version")
_UNKNOWN_NAME: Final = ("no such function", "unknown function", "no such collation", "wrong number")


class StatementRunner:
    """Keeps a stream's transaction and open result.  The stream calls one method at a time."""

    def __init__(self, session: EngineSession) -> None:
        self.session, self._databases = session, session.databases
        self.settings = StreamSettings(session)
        self.closed = False
        self._transaction: Transaction | None = None
        self._temporary = False  # the stream may have temporary tables
        self._paging = False  # the engine has more rows
        self._page_timer: asyncio.TimerHandle | None = None
        self._page_error: HranaError | None = None

    @property
    def transaction(self) -> Transaction | None:
        """The open transaction."""
        if self._transaction is not None and self._transaction.over:
            self._transaction = None
            self.settings.flags &= ~messages.DEFER_FOREIGN_KEYS
        return self._transaction

    async def execute(
        self, text: Classification, args: Any = (), paged: bool = False, want_rows: bool = True
    ) -> StmtResult:
        """Execute one statement of any kind.  Raises HranaError."""
        if self.closed:
            raise failure(UNAVAILABLE, "the stream was closed")
        if text.kind is Kind.READ:
            return await self._query(text, args, paged, want_rows)
        if text.kind is Kind.WRITE:
            result = await self.write(text, self.settings.statement(text, args))
            result.rows = result.rows if want_rows else []
            return result
        if args and not isinstance(args, dict):
            raise failure("SQLITE_RANGE", "Incorrect number of bindings supplied. It takes none.")
        if text.kind is Kind.PRAGMA:
            return await self._pragma(text, paged)
        if text.kind is Kind.VACUUM:
            await self._vacuum()
        elif text.kind is Kind.BEGIN:
            await self.begin(text.name)
        elif text.kind is not Kind.EMPTY:
            await self._control(text)
        return StmtResult()

    # -- reads --

    async def ask(self, operation: Operation) -> SessionReply:
        """Execute an `operation` that only reads, in the open transaction if there is one."""
        if (transaction := self._usable_transaction()) is not None:
            reply = await transaction.read(operation)
        else:
            if not (self.session.options.stale or isinstance(operation, messages.NextPage)):
                await self._databases.sync()
            reply = await self.session.ask(operation)
        if reply.error is not None:
            raise HranaError(reply.error)
        return reply

    async def _query(self, text: Classification, args: Any, paged: bool, rows: bool) -> StmtResult:
        statement = self.settings.statement(text, args)
        statement.time_ms = self._databases.now_ms()
        result = _result(await self.ask(messages.Query(statement, paged, rows)))
        self._paging = result.more
        if result.more and self.transaction is None:  # the result keeps SQLite's WAL from shrinking
            limit = self.session.options.time_limit
            self._page_timer = asyncio.get_running_loop().call_later(limit, self._expire_result)
        return result

    async def next_page(self) -> StmtResult:
        """Return more rows of the last result."""
        if not self._paging:
            raise self._page_error or failure("SQLITE_MISUSE", "no result has further rows")
        result = _result(await self.ask(messages.NextPage()))
        if not result.more:
            self._paging = False
            self.close_result()
        return result

    def _expire_result(self) -> None:
        self.close_result()
        self._page_error = time_is_up("result", self.session.options.time_limit)

    def close_result(self) -> None:
        """Discard the rows that the client has not fetched."""
        if self._page_timer is not None:
            self._page_timer.cancel()
            if self._paging:
                self.session.tell(messages.End())
        self._paging, self._page_timer, self._page_error = False, None, None

    # -- writes --

    def check_writable(self) -> None:
        """Raise HranaError if the stream or its transaction may only read."""
        transaction = self._usable_transaction()
        if self.settings.readonly or (transaction is not None and transaction.readonly):
            raise failure("SQLITE_READONLY", "attempt to write a readonly database")

    async def write(self, text: Classification, statement: Statement) -> StmtResult:
        """Execute a write."""
        self.check_writable()
        self._temporary = self._temporary or text.temporary
        if (transaction := self.transaction) is not None:
            reply = await transaction.write(messages.Try(statement, temporary=self._temporary))
            outcome = Outcome([] if reply.error else [_result(reply)], reply.error)
        else:
            untried = await self.write_untried([text], [statement], atomic=statement.many)
            outcome = untried or await self._try(statement)
            self.settings.flags &= ~messages.DEFER_FOREIGN_KEYS
        if outcome.error is not None:
            raise HranaError(outcome.error)
        self.settings.count(text, outcome.results[0])
        return outcome.results[0]

    async def write_untried(
        self, texts: Sequence[Classification], statements: Sequence[Statement], atomic: bool
    ) -> Outcome | None:
        """Execute writes in one round of the log; return None if they need a trial run."""
        if (
            self._temporary
            or self._databases.uses_changesets
            or self.settings.flags & messages.RECURSIVE_TRIGGERS
            or any(map(self._needs_trial, texts))
        ):
            return None
        write = messages.Write(list(map(messages.encode, statements)), sqlite_version(), atomic)
        if self.settings.case_sensitive_like or len(payload := messages.encode(write)) > PIECE:
            return None
        outcome = await self._write_when_unlocked(payload)
        return None if outcome.error and self._trial_may_help(outcome.error) else outcome

    def _needs_trial(self, text: Classification) -> bool:
        # The schema may name a function or collation of the program that replaces one of SQLite.
        calls_program = bool(self.settings.function_names)
        return text.unbounded or text.temporary or calls_program

    def _trial_may_help(self, error: Error) -> bool:
        """Return whether a trigger, view, index or the amount of work calls for a trial run."""
        unknown = any(each in error.message for each in _UNKNOWN_NAME) and error.errno & 0xFF == 1
        return error.code == NEEDS_TRIAL or (unknown and bool(self.settings.function_names))

    async def _write_when_unlocked(self, payload: bytes, portable: bool = False) -> Outcome:
        databases, options, loop = self._databases, self.session.options, asyncio.get_running_loop()
        await databases.check_version()
        deadline_s = loop.time() + options.timeout
        locked = not databases.machine.locks.admits_single_writes(options.database)
        while True:
            if locked:
                waiter = databases.locks.await_turn(options.database, deadline_s - loop.time())
                await self.session.wait_for_lock(waiter)
            if (outcome := await databases.write(options.database, payload, portable)) is not None:
                self.session.commits += 1
                return outcome
            locked = True

    async def _try(self, statement: Statement) -> Outcome:
        """Execute a write in a transaction of its own."""
        if self.closed:
            raise failure(UNAVAILABLE, "the stream was closed")
        transaction = self._transaction = Transaction(self.session)
        try:
            reply = await transaction.write(messages.Try(statement, temporary=self._temporary))
            if reply.error is None or (reply.recorded and not statement.many):  # OR FAIL
                await transaction.commit()
        finally:
            transaction.rollback()
        return Outcome([] if reply.error else [_result(reply)], reply.error)

    async def _vacuum(self) -> None:
        self.check_writable()
        if self.transaction is not None:
            raise failure("SQLITE_ERROR", "cannot VACUUM from within a transaction")
        size = self._databases.machine.file_bytes
        await require_everywhere(self._databases.backend, "VACUUM", 2 * size, temporary=size)
        payload = messages.encode(messages.Vacuum(self.session.profile))
        outcome = await self._write_when_unlocked(payload, self._databases.uses_changesets)
        if outcome.error is not None:
            raise HranaError(outcome.error)

    async def _pragma(self, text: Classification, paged: bool) -> StmtResult:
        name, value = text.name, text.value
        if name == "case_sensitive_like" and self.transaction and self.transaction.has_written:
            raise failure("SQLITE_ERROR", f"cannot change {name} in a transaction that has written")
        if (result := self.settings.pragma(name, value, self.transaction is not None)) is not None:
            return result
        if name in _STORED_PRAGMAS and value is not None:
            return await self.write(text, self.settings.statement(text, ()))
        if name == "comitia_digest":
            return _result(await self.ask(messages.DigestRows()))
        if name == "comitia_sqlite_version":
            await self._databases.sync()
            return single_value(name, (self._databases.machine.version or b"").decode() or None)
        if name != "comitia_replication":
            return await self._query(text, (), paged, True)
        if value is None:
            await self._databases.sync()
        elif value in ("changesets", "statements"):
            self.check_writable()
            await self._databases.set_replication(value == "changesets")
        else:
            raise failure("SQLITE_ERROR", "comitia_replication is statements or changesets")
        return single_value(name, "changesets" if self._databases.uses_changesets else "statements")

    # -- transactions --

    def _usable_transaction(self) -> Transaction | None:
        transaction = self.transaction
        if transaction is not None and transaction.aborted is not None:
            raise HranaError(transaction.aborted.error)
        return transaction

    async def begin(self, mode: str) -> None:
        """Execute BEGIN; `mode` is its second word in lower case, if it has one."""
        if self._usable_transaction() is not None:
            raise failure("SQLITE_ERROR", "cannot start a transaction within a transaction")
        locks = mode in ("immediate", "exclusive")
        if locks:
            self.check_writable()
        transaction = self._transaction = Transaction(self.session, mode == "readonly")
        if locks:
            try:
                await transaction.lock()
            except HranaError:
                transaction.rollback()
                raise

    async def _control(self, text: Classification) -> None:
        kind, transaction = text.kind, self.transaction
        if kind is Kind.SAVEPOINT:
            if (transaction := self._usable_transaction()) is None:
                transaction = self._transaction = Transaction(self.session)
                transaction.began_with_savepoint = True
            transaction.savepoint(text.name)
        elif transaction is None:
            if kind in (Kind.RELEASE, Kind.ROLLBACK_TO):
                raise failure("SQLITE_ERROR", f"no such savepoint: {text.name}")
            raise failure("SQLITE_ERROR", f"cannot {kind.name.lower()} - no transaction is active")
        elif kind is Kind.COMMIT:
            await transaction.commit()
        elif kind is Kind.ROLLBACK:
            transaction.rollback()
        elif kind is Kind.RELEASE:
            await transaction.release(text.name)
        else:
            transaction.rollback_to(text.name)

    def close(self) -> None:
        """Stop the running statement, roll back, and end the session."""
        self.closed = True
        self.session.interrupt()
        self.close_result()
        if self._transaction is not None:
            self._transaction.rollback()
        self.session.close()


def _result(reply: SessionReply) -> StmtResult:
    assert isinstance(reply.result, StmtResult), reply
    return reply.result
