"""The SQL listener.  It imports the rest of the front end only when the first client comes."""

from __future__ import annotations

import asyncio
import contextlib
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final

import msgspec

from comitia.engine.sql.commands import WRITE_BACK
from comitia.engine.sql.machine import Sql
from comitia.frontends.sql.connection import Session, SqlConnection
from comitia.frontends.sql.peer_channel import peer_channel
from comitia.service.database_rights import DatabaseRight
from comitia.service.engine_backend import report_resources
from comitia.service.listener import Listener
from comitia.service.machine_backend import MachineBackend
from comitia.system.login_throttle import TooManyAttempts
from comitia.system.memory_limit import engine_share, memory_limit
from comitia.system.operator_statistics import Excerpt, HeldLock, Summary

if TYPE_CHECKING:
    from comitia.frontends.sql.databases import Databases
    from comitia.frontends.sql.engine_session import Callback
    from comitia.frontends.sql.legacy.conversion import Converter
    from comitia.frontends.sql.stream import Stream
    from comitia.wire.hrana import ClusterResult, Options

SERVICE: Final = "sql"
WRITE_BACK_S = 2.0
MAX_STREAMS: Final = 10_000


class SqlListener(Listener[SqlConnection]):
    """Accepts the SQL clients of one member, and opens their streams."""

    refuses_requests = True

    def __init__(self, backend: MachineBackend, machine: Sql) -> None:
        super().__init__(backend.intake)
        self.backend, self.machine = backend, machine
        self.http_state: Any = None
        """What the HTTP handlers share between connections; it has a method `close`."""
        self._streams: dict[Stream, tuple[str, Options]] = {}  # each with its user
        self._converter: Converter | None = None
        backend.guard.follow_users(self._review_users)
        peer_channel(backend).answer = self._answer_member
        machine.heap_bytes = lambda: (
            backend.settings.sql_memory_bytes or engine_share(memory_limit())
        )

    @cached_property
    def databases(self) -> Databases:
        """What all streams share."""
        from comitia.frontends.sql.databases import Databases

        return Databases(self.backend, self.machine)

    @property
    def _used(self) -> bool:
        return "databases" in self.__dict__

    def connection(self) -> SqlConnection:
        return SqlConnection(self, self._open_session)

    def _open_session(self, connection: SqlConnection, first_bytes: bytes) -> Session:
        if first_bytes[0] == 0:  # a frame of the driver, and no method of HTTP
            from comitia.frontends.sql.driver_session import DriverSession

            return DriverSession(connection, self)
        from comitia.frontends.sql.http import HttpSession

        return HttpSession(connection, self)

    def welcome(self, connection: SqlConnection, transport: asyncio.Transport) -> None:
        super().welcome(connection, transport)
        self.note_stranger(connection.id, self.backend.guard.protected)

    def set_unavailable(self, reason: str | None) -> None:
        super().set_unavailable(reason)
        if reason is not None:  # streams of HTTP outlive their connections
            for stream in self._streams:
                asyncio.get_running_loop().call_soon(stream.close)  # after this batch of the log

    def _check_available(self) -> None:
        if self.unavailable is not None:
            from comitia.engine.sql.errors import failure
            from comitia.wire.hrana import UNAVAILABLE

            self.failures += 1
            raise failure(UNAVAILABLE, self.unavailable)

    # -- legacy databases --

    def start_maintenance(self) -> None:
        loop = asyncio.get_running_loop()
        self.machine.on_legacy = lambda: loop.call_soon_threadsafe(self._convert)
        self._convert()

    def _convert(self) -> None:
        if self._converter is None and any(map(self.machine.is_legacy, self.machine.databases)):
            from comitia.frontends.sql.legacy.conversion import Converter

            self._converter = Converter(self.backend, self.machine, self.cluster)
        if self._converter is not None:
            self._converter.start()

    # -- users --

    def authenticate(self, user: str, password: str, source: str) -> None:
        """Raise HranaError unless the credentials allow SQL.  `source` is the client's host."""
        from comitia.engine.sql.errors import failure

        self._check_available()
        guard, user = self.backend.guard, user or "default"
        if user == "default" and not guard.protected:
            return
        if not password:
            raise failure("UNAUTHORIZED", "this cluster needs a password")
        try:
            if self.may_use(user) and guard.verifies(user, password, source, SERVICE):
                return
        except TooManyAttempts as error:
            raise failure("UNAUTHORIZED", str(error)) from None
        raise failure("UNAUTHORIZED", "wrong user or password, or the user may not use SQL")

    def log_in(self, connection: SqlConnection, user: str, password: str) -> None:
        """Authenticate a whole connection, which ends if its user loses the access to SQL."""
        self.authenticate(user, password, connection.address.rpartition(":")[0])
        connection.user = user or "default"
        self.note_stranger(connection.id, False)

    def may_use(self, user: str) -> bool:
        """Return whether `user` exists and has access to SQL."""
        return self.backend.guard.database_right(user, None) > DatabaseRight.NONE

    def _right(self, user: str, database: str) -> DatabaseRight:
        guard, user = self.backend.guard, user or "default"
        if user == "default" and not guard.protected and not self.may_use(user):
            return DatabaseRight.WRITE  # without a password, only a rule for SQL restricts it
        return guard.database_right(user, database)

    def _review_users(self) -> None:
        for connection in self.connections.values():
            if connection.user is not None and not self.may_use(connection.user):
                connection.close()
        for stream, (user, options) in self._streams.items():
            needed = DatabaseRight.READ if options.readonly else DatabaseRight.WRITE
            if self._right(user, options.database) < needed:
                asyncio.get_running_loop().call_soon(stream.close)  # after this batch of the log

    # -- streams --

    def open_stream(
        self, options: Options | None = None, callback: Callback | None = None, user: str = ""
    ) -> Stream:
        """Return a new stream with the rights of the authenticated `user`.  Raises HranaError.

        The stream calls `callback` for its functions.
        """
        from comitia.engine.sql.errors import failure
        from comitia.frontends.sql.engine_session import EngineSession
        from comitia.frontends.sql.settings import MAX_SECONDS
        from comitia.frontends.sql.stream import Stream
        from comitia.wire.hrana import UNAVAILABLE, Options

        self._check_available()
        options = options or Options()
        database = options.database.lower()
        if (right := self._right(user, database)) is DatabaseRight.NONE:
            raise failure("UNAUTHORIZED", f"this user may not use the database {database[:80]!r}")
        readonly = options.readonly or right is DatabaseRight.READ
        options = msgspec.structs.replace(options, database=database, readonly=readonly)
        limits = options.idle_timeout, options.time_limit
        if not (options.timeout >= 0 and all(0 < each <= MAX_SECONDS for each in limits)):
            text = f"timeout, idle_timeout and time_limit must be between 0 and {MAX_SECONDS} s"
            raise failure("SQLITE_MISUSE", text)
        options = msgspec.structs.replace(options, timeout=min(options.timeout, MAX_SECONDS))
        if len(self._streams) >= MAX_STREAMS:
            raise failure(UNAVAILABLE, f"this member has {MAX_STREAMS:,} open streams already")
        self.databases.check_name(options.database, options.stale)
        self.databases.make_room(database, (each.database for _, each in self._streams.values()))
        session = EngineSession(self.databases, options, callback)
        stream = Stream(session, partial(self.describe_cluster, user), self._streams.pop)
        self._streams[stream] = user, options
        return stream

    def describe_cluster(self, user: str) -> ClusterResult:
        """Return the members that serve SQL, and the databases of `user`."""
        from comitia.frontends.sql.database_access import sqlite_version
        from comitia.wire.hrana import ClusterResult, Member

        cluster = self.cluster
        leader, addresses = cluster.view.leader, cluster.client_addresses(SERVICE)
        members = [Member(id, at.host, at.port, id == leader) for id, at in addresses.items() if at]
        databases = sorted(name for name in self.machine.databases if self._right(user, name))
        return ClusterResult(cluster.id, members, sqlite_version(), databases, cluster.unique_id)

    def _answer_member(self, question: bytes) -> bytes:
        from comitia.frontends.sql import free_space
        from comitia.frontends.sql.database_access import sqlite_version
        from comitia.frontends.sql.writing.notes import FORWARD

        if question.startswith(FORWARD):
            self.databases.receive_writes(question.removeprefix(FORWARD))
        if question == free_space.QUESTION:
            return msgspec.msgpack.encode(free_space.own_free_space(self.backend))
        return sqlite_version().encode() if question == b"sqlite" else b""

    # -- operators --

    def unready(self) -> str | None:
        return super().unready() or self.backend.unready()

    def summary(self) -> Summary:
        summary, machine = super().summary(), self.machine
        counted = {"requests": 0, "errors": 0, "transactions": 0, "groups": 0, "lock_timeouts": 0}
        if self._used:
            counted = self.databases.totals
        summary.totals |= counted
        summary.local["streams"] = len(self._streams)
        self.backend.report(summary, bool(self.port))
        summary.stored |= {
            "databases": len(machine.databases),
            "lock_claims": len(machine.locks),
        }
        summary.alarms |= machine.alarms
        if self._converter is not None and self._converter.obstacle:
            summary.alarms["CONVERSION"] = self._converter.obstacle
        report_resources(summary, self.backend, machine)
        return summary

    def excerpt(self, prefix: bytes) -> Excerpt:
        """Return the write locks that are held, each with the member of its holder."""
        held = []
        for name in sorted(self.machine.databases):
            if queue := list(self.machine.locks.claims(name).values()):
                holders, waiters = [f"n{queue[0].origin}"], len(queue) - 1
                held.append(
                    HeldLock(name=name, size=1, waiters=waiters, holders=holders, tokens=[])
                )
        return Excerpt(held=held)

    async def close(self) -> None:
        self.machine.on_legacy = lambda: None
        await super().close()
        if self._converter is not None:
            self._converter.close()
        if self.http_state is not None:
            self.http_state.close()
        for stream in list(self._streams):
            stream.close()
        if self._used:
            for writer in self.databases.writers.values():
                writer.close()
        if self._cluster is not None:  # until then, another thread may be restoring the files
            await self._write_back()

    async def _write_back(self) -> None:
        """Leave files that plain SQLite can read, if that is quick; a restart needs none of it."""
        names = list(self.machine.pages.versions)
        ended: asyncio.Queue[str | None] = asyncio.Queue()
        for name in names:
            self.machine.request(name, WRITE_BACK, lambda items: None, ended.put_nowait)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WRITE_BACK_S):
                for _ in names:
                    await ended.get()
