"""A stream's line to its session in the engine, and its turn in the queue for the write lock."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any, Final, TypeAlias

import msgspec

from comitia.engine.sql import messages
from comitia.engine.sql.errors import failure
from comitia.engine.sql.messages import Notice, Operation, Phase, SessionReply, SessionRequest
from comitia.frontends.sql.databases import Databases
from comitia.frontends.sql.locks import LocalClaim
from comitia.wire.hrana import UNAVAILABLE, Call, HranaError, Options, Return

Callback: TypeAlias = Callable[[Call], Awaitable[Return]]
VALUE_TYPES: Final = frozenset({type(None), bool, int, float, str, bytes})


class EngineSession:
    """Sends one stream's requests to the engine, each when the one before has ended.

    The engine has several threads, and would otherwise run them at the same time.
    """

    def __init__(self, databases: Databases, options: Options, callback: Callback | None) -> None:
        self.databases, self.options, self._callback = databases, options, callback
        self.profile = b""
        """The encoded `Profile` of the stream."""
        self.received = 0
        """The bytes of all replies so far."""
        self.commits = 0
        """How many writes and transactions of the stream the log has executed."""
        self._id, self._serial = next(databases.session_ids), 0
        self._queue: deque[tuple[SessionRequest, asyncio.Future[SessionReply] | None]] = deque()
        self._reply, self._closed = b"", False
        self._calling: asyncio.Future[Return] | None = None
        self._waiter: asyncio.Future[LocalClaim] | None = None

    def ask(
        self,
        operation: Operation,
        phase: Phase = "autocommit",
        begins: bool = False,
        savepoints: list[str] | None = None,
    ) -> asyncio.Future[SessionReply]:
        """Return the engine's reply to `operation`.  It fails only if the engine was replaced."""
        reply: asyncio.Future[SessionReply] = asyncio.get_running_loop().create_future()
        self._enqueue(operation, phase, begins, savepoints or [], reply)
        return reply

    def tell(self, operation: Operation, phase: Phase = "autocommit") -> None:
        """Send an `operation` whose reply nobody needs."""
        self._enqueue(operation, phase, False, [], None)

    def _enqueue(
        self,
        operation: Operation,
        phase: Phase,
        begins: bool,
        savepoints: list[str],
        reply: asyncio.Future[SessionReply] | None,
    ) -> None:
        if self._closed:  # a late request would open a session that nobody closes
            if reply is not None:
                reply.set_exception(failure(UNAVAILABLE, "the stream was closed"))
            return
        self._serial += 1
        limit, setup = self.options.time_limit, self.databases.backend.settings.sql_functions
        request = SessionRequest(
            self._id, self._serial, operation, limit, self.profile, phase, begins, savepoints, setup
        )
        self._queue.append((request, reply))
        if len(self._queue) == 1:
            self._send(request)

    def _send(self, request: SessionRequest) -> None:
        database, encoded = self.options.database, messages.encode(request)
        writer, has_snapshot = (
            request.phase == "write",
            request.phase == "read" and not request.begins,
        )
        stale = self.options.stale or has_snapshot
        self.databases.machine.request(
            database, encoded, self._receive, self._end, writer=writer, stale=stale
        )

    def _receive(self, items: list[Any]) -> None:
        for item in items:
            if type(item) is bytes:
                self._reply = item
            else:
                self._call(msgspec.convert(item, Call))

    def _end(self, error: str | None) -> None:
        _, reply = self._queue.popleft()
        encoded, self._reply = self._reply, b""
        self.received += len(encoded)
        if self._calling is not None:
            self._calling.cancel()
            self._calling = None
        if self._queue:
            self._send(self._queue[0][0])
        if reply is None or reply.done():
            return
        if error is None:
            reply.set_result(messages.decode_reply(encoded))
        else:
            reply.set_exception(failure(UNAVAILABLE, error))

    def _call(self, call: Call) -> None:
        serial = self._queue[0][0].serial

        def returned(calling: asyncio.Future[Return]) -> None:
            if calling.cancelled() or calling is not self._calling:
                return
            answer = (
                Return(error=str(error)) if (error := calling.exception()) else calling.result()
            )
            if type(answer.value) not in VALUE_TYPES:
                answer = Return(error=f"{call.name} has returned a value of an unsupported type")
            self._notify(serial, answer)

        if self._callback is None:
            self._notify(serial, Return(error=f"this client cannot run the function {call.name}"))
        else:
            self._calling = asyncio.ensure_future(self._callback(call))
            self._calling.add_done_callback(returned)

    def _notify(self, serial: int, answer: Return | None) -> None:
        notice = messages.encode(Notice(self._id, serial, answer))
        self.databases.machine.notify(self.options.database, notice)

    async def wait_for_lock(self, waiter: asyncio.Future[LocalClaim]) -> LocalClaim:
        """Await `waiter` in such a way that `interrupt` ends the wait."""
        self._waiter = waiter
        try:
            return await waiter
        finally:
            self._waiter = None

    def interrupt(self, error: HranaError | None = None) -> None:
        """Make the awaited request fail soon.  A wait for the lock ends with `error`."""
        if self._waiter is not None:
            error = error or failure("SQLITE_INTERRUPT", "interrupted")
            self.databases.locks.abandon(self._waiter, error)
        for request, reply in self._queue:
            if reply is not None:
                self._notify(request.serial, None)

    def close(self) -> None:
        """End the session in the engine, if there is one."""
        if self._serial:
            self.tell(messages.CloseSession())
        self._closed = True
