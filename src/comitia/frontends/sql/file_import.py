"""Receives a SQLite file from a client, and sends it through the log under the write lock."""

from __future__ import annotations

import asyncio
from typing import Final

from comitia.engine.sql import messages
from comitia.engine.sql.errors import failure, lock_lost
from comitia.frontends.sql.classification import classify
from comitia.frontends.sql.databases import PIECE
from comitia.frontends.sql.free_space import require_everywhere
from comitia.frontends.sql.locks import LocalClaim
from comitia.frontends.sql.statements import StatementRunner
from comitia.wire.hrana import INTERNAL_PREFIX, HranaError, Import

_MAGIC: Final = b"SQLite format 3\0"
_ANY_TABLE: Final = (
    f"SELECT name FROM main.sqlite_schema WHERE name NOT GLOB '{INTERNAL_PREFIX}*' LIMIT 1"
)


class FileImport:
    """The import of one stream.  Nothing changes before its last piece."""

    def __init__(self, runner: StatementRunner) -> None:
        self._runner, self._databases = runner, runner.session.databases
        self._claim: LocalClaim | None = None
        self._offset = self._index = 0
        self._timer: asyncio.TimerHandle | None = None

    async def receive(self, request: Import) -> None:
        """Handle the next part of the file.  An error ends the import."""
        if self._timer is not None:
            self._timer.cancel()
        try:
            if request.offset == 0:
                await self._begin(request)
            await self._send(request)
        except HranaError:
            self.abandon()
            raise
        limit = self._runner.session.options.time_limit
        self._timer = asyncio.get_running_loop().call_later(limit, self.abandon)

    async def _begin(self, request: Import) -> None:
        self.abandon()
        runner, options = self._runner, self._runner.session.options
        runner.check_writable()
        if runner.transaction is not None:
            raise failure("SQLITE_ERROR", "cannot import from within a transaction")
        if not request.data.startswith(_MAGIC):
            raise failure("SQLITE_NOTADB", "file is not a database")
        # The pieces, a scratch file and SQLite's write-ahead log each hold the file once.
        await require_everywhere(self._databases.backend, "the import", 3 * _size(request.data))
        await self._databases.check_version()
        waiter = self._databases.locks.acquire(options.database, options.timeout)
        self._claim = await runner.session.wait_for_lock(waiter)
        found = (await runner.execute(classify(_ANY_TABLE))).rows
        if found and not request.replace:
            text = f"the database {options.database} is not empty: it has {found[0][0]}"
            raise failure("SQLITE_ERROR", text)

    async def _send(self, request: Import) -> None:
        if (claim := self._claim) is None:
            raise lock_lost()
        if request.offset != self._offset:
            raise failure("SQLITE_MISUSE", f"the import continues at the offset {self._offset}")
        for at in range(0, len(request.data), PIECE):
            piece = messages.Piece(self._index, request.data[at : at + PIECE])
            self._index += 1
            await self._databases.send_piece(claim, piece)
        self._offset += len(request.data)
        if request.last:
            await require_everywhere(self._databases.backend, "the import", 2 * self._offset)
            if self._claim is not claim:  # the stream was closed meanwhile
                raise lock_lost()
            self._claim = None
            payload = messages.encode(messages.ImportPieces())
            outcome = await self._databases.commit(claim, payload, self._databases.uses_changesets)
            if outcome.error is not None:
                raise HranaError(outcome.error)

    def abandon(self) -> None:
        """End an unfinished import, and free the lock."""
        if self._timer is not None:
            self._timer.cancel()
        if self._claim is not None and self._index:
            self._databases.discard_pieces(self._claim)
        elif self._claim is not None:
            self._databases.locks.release(self._claim)
        self._claim, self._timer, self._offset, self._index = None, None, 0, 0


def _size(header: bytes) -> int:
    """Return the size that the header of a SQLite file states."""
    page_bytes = int.from_bytes(header[16:18])
    return int.from_bytes(header[28:32]) * (65_536 if page_bytes == 1 else page_bytes)
