"""The way of this member's streams to the log and to the engine."""

from __future__ import annotations

import asyncio
from functools import cache
from itertools import count
from typing import Any, Final

from comitia.engine.machine import MAX_DATABASES
from comitia.engine.sql import machine as states
from comitia.engine.sql import messages
from comitia.engine.sql.errors import failure
from comitia.engine.sql.machine import ANY_VERSION, Sql
from comitia.frontends.sql.locks import LocalClaim, LockClient
from comitia.frontends.sql.outcomes import error_for
from comitia.machines.state_machine import Command
from comitia.service.engine_backend import EngineBackend
from comitia.service.machine_backend import MachineBackend
from comitia.wire.hrana import OUTCOME_UNKNOWN, UNAVAILABLE, Function, HranaError

PIECE: Final = 512 << 10
"""A larger write travels in pieces of this size, so that it does not hold up other services."""
_UPGRADE_ADVICE: Final = (
    "install the same apsw everywhere, or run PRAGMA comitia_replication = changesets"
)


@cache
def sqlite_version() -> str:
    """Return the version of this member's SQLite."""
    import apsw  # only once SQL is used

    return apsw.sqlite_lib_version()


class Databases:
    """What all streams of a member share."""

    def __init__(self, backend: MachineBackend, machine: Sql) -> None:
        self.backend, self.machine = backend, machine
        self._engine = EngineBackend(backend, machine)
        self.locks = LockClient(self._engine, machine.locks)
        self.session_ids = count(1)
        self.loaded_functions: list[Function] | None = None
        """Those of `sql_functions`; None until a stream has asked the engine."""
        self.totals = dict.fromkeys(("requests", "errors", "failures", "transactions"), 0)
        self._named: set[str] = set()

    def check_name(self, database: str) -> None:
        """Raise HranaError unless a client may open `database`, which need not exist yet."""
        if self.backend.outdated:
            raise error_for(self.backend.refusal)
        if database in self.machine.databases or database in self._named:
            return
        # Even a read creates a file and a thread in the engine.
        unused = self._named - self.machine.databases.keys()
        if not self.machine.accepts(database) or len(unused) >= MAX_DATABASES:
            raise failure(
                "SQLITE_CANTOPEN",
                f"unable to open database {database[:80]!r}: a name has at most 63 letters, "
                f"digits, - and _, and a cluster has at most {MAX_DATABASES} databases",
            )
        self._named.add(database)

    def now_ms(self) -> int:
        """Return the cluster's time."""
        return self.backend.service.host.now_ms()

    def sync(self) -> asyncio.Future[None]:
        """Wait until requests to the engine see every write that was acknowledged so far."""
        synced: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def done(refusal: object) -> None:
            if synced.done():
                return
            if refusal is None:
                synced.set_result(None)
            else:
                synced.set_exception(error_for(refusal))

        self._engine.sync(done)
        return synced

    # -- versions of SQLite --

    @property
    def uses_changesets(self) -> bool:
        """Whether the log carries changed rows in place of statements."""
        return self.machine.version == ANY_VERSION

    async def check_version(self) -> None:
        """Raise HranaError if this member must not put statements into the log."""
        own, chosen = sqlite_version(), self.machine.version
        if chosen is None:
            await self._compare_versions()
        elif chosen not in (ANY_VERSION, own.encode()):
            text = f"this member has SQLite {own}, and the cluster uses {chosen.decode()}"
            raise failure("SQLITE_ERROR", f"{text}: {_UPGRADE_ADVICE}")

    async def _compare_versions(self) -> None:
        """Ask the other members for their SQLite; one that has another would have to stop."""
        answered: asyncio.Future[list[bytes]] = asyncio.get_running_loop().create_future()
        self.backend.service.sql_queries.ask(b"sqlite", answered.set_result)
        found = {sqlite_version(), *(each.decode() for each in await asyncio.shield(answered))}
        if len(found := found - {""}) > 1:
            text = f"the members have different versions of SQLite, {' and '.join(sorted(found))}"
            raise failure("SQLITE_ERROR", f"{text}: {_UPGRADE_ADVICE}")

    async def set_replication(self, changesets: bool) -> None:
        """Switch the cluster to changesets, or to statements for this member's SQLite."""
        if not changesets:
            await self._compare_versions()
        version = ANY_VERSION if changesets else sqlite_version().encode()
        if (reply := await self._engine.execute([b"replicate", version])) != states.OK:
            raise error_for(reply)

    # -- writes --

    async def write(
        self, database: str, payload: bytes, portable: bool = False
    ) -> messages.Outcome | None:
        """Execute a single write; return None if a transaction holds the lock."""
        reply = await self._engine.execute(
            [b"write", database.encode(), _version(portable), payload]
        )
        return None if reply == states.LOCKED else _outcome(reply)

    async def send_piece(self, claim: LocalClaim, piece: messages.Piece) -> None:
        """Store a piece on all members, which has no effect without the commit."""
        reply = await self._engine.execute(
            _under_lock(b"piece", claim, messages.encode(piece), True)
        )
        try:
            _outcome(reply)
        except HranaError as error:
            if error.error.code != OUTCOME_UNKNOWN:
                raise
            raise failure(UNAVAILABLE, "the cluster did not answer in time; try again") from None

    async def commit(self, claim: LocalClaim, payload: bytes, portable: bool) -> messages.Outcome:
        """Execute `payload` if `claim` still holds the lock, and release the claim."""
        claim.on_lost = None
        try:
            if len(payload) > PIECE:
                for index, at in enumerate(range(0, len(payload), PIECE)):
                    await self.send_piece(claim, messages.Piece(index, payload[at : at + PIECE]))
                payload = messages.encode(messages.WritePieces())
            return _outcome(
                await self._engine.execute(_under_lock(b"commit", claim, payload, portable))
            )
        finally:
            self.locks.release(claim)

    def discard_pieces(self, claim: LocalClaim) -> None:
        """Free the space of pieces that will never be used, and release the claim."""
        command = _under_lock(b"commit", claim, messages.encode(messages.DiscardPieces()), True)
        self._engine.write(command, lambda outcome: None, frees_space=True)
        self.locks.release(claim)


def _version(portable: bool) -> bytes:
    return ANY_VERSION if portable else sqlite_version().encode()


def _under_lock(verb: bytes, claim: LocalClaim, payload: bytes, portable: bool) -> Command:
    return [verb, claim.database.encode(), _version(portable), payload, claim.owner]


def _outcome(reply: Any) -> messages.Outcome:
    if type(reply) is not bytes:
        raise error_for(reply)
    return messages.decode_outcome(reply)
