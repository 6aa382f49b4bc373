"""An interactive transaction.

BEGIN sends nothing.  Reads come from one snapshot of this member's file.  The first write claims
the write lock, and from then on the statements have their trial run in the engine.  COMMIT puts
what the trial run has recorded into the log, as one command that also passes the lock on.
Savepoints never reach the log: a rollback to one merely shortens the record.
"""

from __future__ import annotations

import asyncio
from typing import Final, NamedTuple

from comitia.engine.sql import messages
from comitia.engine.sql.errors import failure, foreign_key_violation, lock_lost, time_is_up
from comitia.engine.sql.messages import Operation, Phase, SessionReply
from comitia.frontends.sql.databases import sqlite_version
from comitia.frontends.sql.engine_session import EngineSession
from comitia.frontends.sql.free_space import require_everywhere
from comitia.frontends.sql.locks import LocalClaim
from comitia.wire.hrana import UNAVAILABLE, HranaError

MAX_TRANSACTION: Final = 256 << 20
"""The most bytes of the statements and arguments of one transaction."""
UNCHECKED_GROWTH: Final = 16 << 20
"""A transaction that enlarges the database by more commits only if all members have room."""
MAX_SAVEPOINTS: Final = 1000
_SQLITE_CONSTRAINT: Final = 19


class _Savepoint(NamedTuple):
    name: str
    recorded: int
    size: int
    violations: bool


class Transaction:
    """The transaction of one stream, which calls one method at a time."""

    def __init__(self, session: EngineSession, readonly: bool = False) -> None:
        self._session, self._databases = session, session.databases
        self.readonly = readonly
        self.over = False
        """Whether it has ended in a way that its client knows or expects."""
        self.aborted: HranaError | None = None
        """Why the member has rolled it back.  Until the client does so too, statements fail with
        this error; they must not take effect one by one.
        """
        self.began_with_savepoint = False
        self._claim: LocalClaim | None = None
        self._phase: Phase = "autocommit"  # that of the session in the engine
        self._recorded: list[bytes] = []
        self._size = self._growth = 0
        self._portable, self._temporary, self._violations = True, False, False
        self._savepoints: list[_Savepoint] = []
        self._unsent: list[str] = []  # statements about savepoints, for the engine's next request
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._deadline_s = 0.0
        self._idle_since_s: float | None = None

    @property
    def has_written(self) -> bool:
        """Whether a commit would change the database."""
        return bool(self._recorded)

    # -- statements --

    async def lock(self) -> None:
        """Claim the write lock.  If that fails, the transaction can still read."""
        if self._claim is not None:
            return
        session, databases = self._session, self._databases
        await databases.check_version()
        self._check()
        waiter = databases.locks.acquire(session.options.database, session.options.timeout)
        claim = await session.wait_for_lock(waiter)
        if self.over or self.aborted or claim.lost:
            databases.locks.release(claim)
            raise self.aborted or lock_lost()
        self._claim, claim.on_lost = claim, lambda: self._abort(lock_lost())
        self._unsent = [f"SAVEPOINT s{index}" for index in range(len(self._savepoints))]
        self._idle_since_s = self._loop.time()
        self._start_timer()

    async def read(self, operation: Operation) -> SessionReply:
        """Execute an `operation` that only reads."""
        if self._claim is None and self._phase == "autocommit":
            if not self._session.options.stale:
                await self._databases.sync()
            self._check()
            self._start_timer()
        return await self._ask(operation)

    async def write(self, write: messages.Try) -> SessionReply:
        """Execute a write in the trial run."""
        await self.lock()
        write.changeset = write.temporary or self._databases.uses_changesets
        write.statement.time_ms = self._databases.now_ms()
        self._temporary = self._temporary or write.temporary
        reply = await self._ask(write)
        if reply.recorded:
            self._recorded += reply.recorded
            self._growth = reply.growth
            self._size += sum(map(len, reply.recorded))
            self._portable = self._portable and self._databases.uses_changesets and write.changeset
        if self._size > MAX_TRANSACTION:
            text = f"a transaction may write {MAX_TRANSACTION >> 20} MB; it was rolled back"
            self._abort(failure("SQLITE_TOOBIG", text))
            self._check()
        return reply

    async def _ask(self, operation: Operation) -> SessionReply:
        phase: Phase = "read" if self._claim is None else "write"
        begins, self._phase = phase != self._phase, phase
        unsent, self._unsent, self._idle_since_s = self._unsent, [], None
        try:
            reply = await self._session.ask(operation, phase, begins, unsent)
        finally:
            self._idle_since_s = self._loop.time()
        self._check()
        self._violations = reply.violations
        if reply.phase != phase and reply.error is not None:
            if (
                reply.error.errno & 0xFF == _SQLITE_CONSTRAINT
            ):  # OR ROLLBACK, as the client has asked
                self.rollback()
            else:
                self._abort(HranaError(reply.error))
        return reply

    def _check(self) -> None:
        if self.aborted is not None:
            raise HranaError(self.aborted.error)
        if self.over:
            raise failure(UNAVAILABLE, "the stream was closed")

    # -- savepoints --

    def savepoint(self, name: str) -> None:
        """Execute SAVEPOINT."""
        if len(self._savepoints) >= MAX_SAVEPOINTS:
            raise failure("SQLITE_TOOBIG", f"at most {MAX_SAVEPOINTS} savepoints may be open")
        self._send_later("SAVEPOINT", len(self._savepoints))
        self._savepoints.append(_Savepoint(name, len(self._recorded), self._size, self._violations))

    async def release(self, name: str) -> None:
        """Execute RELEASE, which commits if that savepoint has begun the transaction."""
        index = self._find(name)
        if index == 0 and self.began_with_savepoint:
            await self.commit()
        else:
            self._check()
            self._send_later("RELEASE", index)
            del self._savepoints[index:]

    def rollback_to(self, name: str) -> None:
        """Execute ROLLBACK TO."""
        index = self._find(name)
        self._send_later("ROLLBACK TO", index)
        _, recorded, self._size, self._violations = self._savepoints[index]
        del self._savepoints[index + 1 :], self._recorded[recorded:]

    def _find(self, name: str) -> int:
        for index in reversed(range(len(self._savepoints))):
            if self._savepoints[index].name == name:
                return index
        raise failure("SQLITE_ERROR", f"no such savepoint: {name}")

    def _send_later(self, verb: str, index: int) -> None:
        if self._claim is not None:
            self._unsent.append(f"{verb} s{index}")
            self._idle_since_s = self._loop.time()

    # -- the end --

    async def commit(self) -> None:
        """Commit.  As in SQLite, a violated foreign key leaves the transaction open."""
        if self._violations and self.aborted is None:
            raise foreign_key_violation()
        try:
            self._check()
            if self._growth > UNCHECKED_GROWTH:
                self._idle_since_s = None
                needed = 2 * (self._growth + self._size)
                await require_everywhere(self._databases.backend, "the transaction", needed)
                self._check()
            if self._temporary:  # the rollback of the trial run would undo their changes too
                reply = await self._session.ask(messages.End(True), "write", False, self._unsent)
                self._check()
                if reply.error is not None:
                    raise HranaError(reply.error)
            if self._recorded:
                await self._replicate()
        finally:
            self.rollback()
        if self._temporary:
            self._session.tell(messages.RestoreTemporary())

    async def _replicate(self) -> None:
        claim, self._claim = self._claim, None  # so that closing the stream leaves it alone
        assert claim is not None
        profile, portable = self._session.profile, self._portable
        write = messages.Write(self._recorded, sqlite_version(), True, profile, True, portable)
        payload = messages.encode(write)
        self._release()
        self._databases.totals["transactions"] += 1
        outcome = await self._databases.commit(claim, payload, portable)
        self._session.commits += 1
        if outcome.error is not None:
            raise HranaError(outcome.error)

    def rollback(self) -> None:
        """End the transaction without any effect."""
        self.over = True
        self._release()

    def _abort(self, reason: HranaError) -> None:
        if not self.over and self.aborted is None:
            self.aborted = reason
            self._session.interrupt(reason)
            self._release()

    def _release(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._phase != "autocommit":
            self._session.tell(messages.End(), self._phase)
        if self._claim is not None:
            self._databases.locks.release(self._claim)
        self._phase, self._claim, self._timer = "autocommit", None, None
        self._recorded, self._unsent = [], []

    # -- time limits --

    def _start_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._deadline_s = self._deadline_s or self._loop.time() + self._session.options.time_limit
        self._timer = self._loop.call_at(self._next_check_s(), self._check_time)

    def _next_check_s(self) -> float:
        if self._claim is None:
            return self._deadline_s
        since_s = self._loop.time() if self._idle_since_s is None else self._idle_since_s
        return min(self._deadline_s, since_s + self._session.options.idle_timeout)

    def _check_time(self) -> None:
        options, now_s = self._session.options, self._loop.time()
        if now_s >= self._deadline_s:
            self._abort(time_is_up("transaction", options.time_limit))
        elif now_s >= self._next_check_s():
            text = (
                f"database is locked: the transaction was rolled back, because it held the write "
                f"lock for {options.idle_timeout:g} s without a statement; "
                "a comitia:// URL can raise idle_timeout"
            )
            self._abort(failure("SQLITE_BUSY", text))
        else:
            self._start_timer()
