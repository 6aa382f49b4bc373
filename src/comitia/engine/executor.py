"""The base class by which a service tells the engine what its commands and reads mean."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any

import apsw

from comitia.engine.messages import EngineCommand

if TYPE_CHECKING:
    from comitia.engine.database import Database


class Call:
    """One running call of `Executor.read`."""

    def __init__(self, send: Callable[[Any], None]) -> None:
        self.send = send
        """Sends an item at once, for example from a callback of SQLite, which cannot yield."""
        self.cancelled = False
        self.on_cancel: Callable[[], None] | None = None
        """Called from another thread if the member cancels the request; it must not block."""


class Executor:
    """Executes the commands and the reads of one database, in the engine.

    Each database has its own executor, and one writer thread, which creates it.
    """

    def __init__(self, database: Database) -> None:
        self.database = database

    @classmethod
    def connect(cls, path: str, flags: int) -> apsw.Connection:
        """Open a connection for the writer or for a reader; override this to choose a VFS."""
        return apsw.Connection(path, flags=flags)

    def execute_batch(self, commands: Sequence[EngineCommand]) -> list[Any]:
        """Execute and commit `commands`, and return a result for each.

        Members group the same commands differently, so no effect may depend on the grouping.  Every
        transaction must end with `Database.commit`.  Any exception stops the member: turn a
        client's mistake into a result, but never an error for which `Database.is_fatal` is true.
        """
        self.database.writer.execute("BEGIN IMMEDIATE")
        results = [self.execute(command) for command in commands]
        self.database.commit(commands[-1])
        return results

    def execute(self, command: EngineCommand) -> Any:
        """Execute one command on `Database.writer`, within the transaction of its batch."""
        raise NotImplementedError

    def read(self, request: Any, call: Call) -> Iterable[Any]:
        """Yield the items that answer a local `request`; this must commit nothing.

        The generator pauses while the client is slow, and may continue on another thread.  An
        exception ends the request with its text.  Damage or an I/O error also stops the member.
        """
        raise NotImplementedError

    def notify(self, message: Any) -> None:
        """Handle a local `message` in the engine's main thread, which must not block."""

    def close(self) -> None:
        """Close the executor's own connections.  An engine in a child process just exits."""
