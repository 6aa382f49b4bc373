"""The SQL state machine: it decides which writes take effect, and hands those to the engine.

| command | effect |
|---|---|
| `write DATABASE VERSION PAYLOAD` | executes the payload, unless a transaction holds the lock |
| `lock DATABASE OWNER`, `share DATABASE OWNER` | claims the write lock |
| `piece DATABASE VERSION PAYLOAD OWNER` | executes the payload if the owner holds the lock |
| `commit DATABASE VERSION PAYLOAD OWNER` | the same, and then passes the lock on |
| `renew DATABASE OWNER`, `unlock DATABASE OWNER` | renews the owner's lease, or ends its claim |
| `expire DATABASE RENEWAL` | ends a lease |
| `replicate VERSION` | chooses between statements and changesets |

VERSION names the SQLite that must execute the payload, or is `ANY_VERSION`.  A command that reaches
the engine is answered with its number, and any other with a status.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from comitia.engine.machine import EngineMachine
from comitia.machines.reply import Failure, Reply
from comitia.machines.sql.write_locks import Claim, WriteLocks
from comitia.machines.state_machine import Command, Millis

ANY_VERSION: Final = b""
"""The version of a payload that every SQLite executes alike, such as a changeset."""

OK: Final = "OK"
LOCKED: Final = "LOCKED"
"""The write was refused, because a transaction holds the lock."""
EXPIRED: Final = "EXPIRED"
"""The commit was refused, because its transaction has lost the lock."""
WRONG_VERSION: Final = "WRONG_VERSION"
"""The write was refused, because other members might execute it differently."""
TOO_MANY_DATABASES: Final = "TOO_MANY_DATABASES"
_MALFORMED: Final = Failure("ERR unknown or malformed SQL command")


class Sql(EngineMachine):
    """Keeps the write locks and the cluster's version of SQLite; the engine keeps the rows."""

    directory_name = "sql"
    executor = "comitia.engine.sql.executor:SqlExecutor"
    linger_s = 0.02

    def __init__(self) -> None:
        super().__init__()
        self.locks = WriteLocks()
        self.version: bytes | None = None
        """The SQLite that all members must have, which the first write chooses.  `ANY_VERSION`
        while the cluster replicates changesets.
        """

    def apply_command(self, command: Command, origin: int) -> Reply:
        match command:
            case [b"write", name, version, payload]:
                database = _text(name)
                if not self.locks.admits_single_writes(database):
                    return LOCKED
                return self._execute(database, version, payload)
            case [b"commit" | b"piece" as verb, name, version, payload, owner]:
                database = _text(name)
                if self.locks.holder(database) != owner:
                    return EXPIRED
                reply = self._execute(database, version, payload)
                if verb == b"commit":
                    self.locks.release(database, owner)
                return reply
            case [b"lock" | b"share" as verb, name, owner]:
                if not self.accepts(_text(name)):
                    return TOO_MANY_DATABASES
                self.locks.claim(_text(name), owner, Claim(origin, verb == b"share"))
            case [b"unlock", name, owner]:
                self.locks.release(_text(name), owner)
            case [b"renew", name, owner]:
                self.locks.renew(_text(name), owner)
            case [b"expire", name, renewal] if renewal.isdigit():
                self.locks.expire(_text(name), int(renewal[:20]))
            case [b"replicate", version]:
                self.version = version
            case _:
                return _MALFORMED
        return OK

    def _execute(self, database: str, version: bytes, payload: bytes) -> Reply:
        if database not in self.databases and not self.accepts(database):
            return TOO_MANY_DATABASES
        if version not in (self.version, ANY_VERSION):
            if self.version is not None:
                return WRONG_VERSION
            self.version = version
        return self.submit(database, payload)

    def forget(self, origin: int) -> None:
        self.locks.forget(origin)

    def resume(self) -> None:
        """Free the locks of a restored backup: their holders belong to another cluster."""
        self.locks.load(WriteLocks().save())

    def save_state(self) -> bytes:
        return msgspec.msgpack.encode((self.version, self.locks.save()))

    def load_state(self, state: bytes) -> None:
        self.version, locks = msgspec.msgpack.decode(state, type=tuple[bytes | None, bytes])
        self.locks.load(locks)

    # -- see `LeaseOwner` and `RenewalClassifier` --

    def renewed(self) -> Sequence[tuple[bytes, int, Millis]]:
        return self.locks.renewed()

    def expire(self, name: bytes, renewal: int) -> Command | None:
        if not self.locks.is_current(_text(name), renewal):
            return None
        return [b"expire", name, b"%d" % renewal]

    def renews(self, command: Command) -> bool:
        return command[0] == b"renew"


def _text(name: bytes) -> str:
    return name.decode("latin-1")
