"""Executes the commands of an append-only file in memory, as a server does when it loads one.

No key expires meanwhile: the server executed each command in time, and a later one may have moved
the deadline.  If a command cannot be executed here, the keys that it writes are *spoiled*: they are
left out and named, so that no outdated value passes for a complete one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from comitia.machines.cluster_state import LEVEL
from comitia.machines.redis.arguments import CommandError
from comitia.machines.redis.command_spec import Command
from comitia.machines.redis.commands import DATA, run
from comitia.machines.redis.databases import COUNT, Databases
from comitia.machines.redis.keyspace import SHARDS, Keyspace
from comitia.machines.redis.rdb.reader import RdbEntry, RdbLibrary, RdbScript
from comitia.machines.redis.rdb.values import UnsupportedValue
from comitia.machines.reply import Failure
from comitia.ops.migrate.redis.aof_rewrites import REWRITES

Item = RdbEntry | RdbLibrary | RdbScript
Args = Sequence[bytes]

ADVICE: Final = "a saved file (dump.rdb) may have its value"
_ANY_VALUE: Final = frozenset(
    b"DEL UNLINK SET SETEX PSETEX MSET RENAME COPY MOVE RESTORE PERSIST "
    b"EXPIRE PEXPIRE EXPIREAT PEXPIREAT".split()
)
"""Commands that delete, replace or move a value without looking at it."""
_FIRST_KEY: Final = frozenset(
    b"BITOP PFMERGE SDIFFSTORE SINTERSTORE SUNIONSTORE ZDIFFSTORE ZINTERSTORE ZUNIONSTORE "
    b"ZRANGESTORE GEOSEARCHSTORE".split()
)
"""Commands that write their first key, and only read the others."""


class UnknownValue(bytes):
    """Takes the place of a value that is not known; its bytes give the reason.

    Commands find a wrong type in it, but they can delete, rename and replace it like any value.
    """


class _KeyspaceWithoutExpiry(Keyspace):
    """A database in which no deadline passes."""

    def expired(self, key: bytes) -> bool:
        return False

    def passed(self, deadline_ms: int) -> bool:
        return False

    def visible(self, index: int) -> list[bytes]:
        return list(self._shards[index])


class _Databases(Databases):
    def __init__(self, now_ms: int) -> None:
        super().__init__(LEVEL)
        self.time_ms = now_ms
        self._used = {number: _KeyspaceWithoutExpiry(self, number) for number in range(COUNT)}


class AofReplay:
    """The data that the items of a saved file and the commands behind them lead to."""

    def __init__(self, now_ms: int) -> None:
        """Commands that count from the present, or note it, take `now_ms` for it."""
        self.failed: Counter[str] = Counter()
        """Commands whose effect is not known, or has no place here: how often each reason."""
        self._databases = _Databases(now_ms)
        self._db = self._databases[0]
        self._outside = -1  # the number of an invalid database
        self._apart: list[Item] = []  # scripts, and entries of invalid databases
        self._spoiled = False  # whether any key was

    def keep(self, item: Item) -> None:
        """Add an item of a saved file."""
        if isinstance(item, RdbLibrary):
            self.execute([b"FUNCTION", b"LOAD", b"REPLACE", item.text])
        elif isinstance(item, RdbScript) or item.database >= COUNT:
            self._apart.append(item)
        elif isinstance(item.value, UnsupportedValue):
            self._spoil(self._databases[item.database], [item.key], str(item.value))
        else:
            db = self._databases[item.database]
            db.put(item.key, item.value)
            if item.deadline_ms is not None:
                db.expire(item.key, item.deadline_ms)

    def execute(self, args: Args) -> None:
        """Execute one command."""
        name = args[0].upper()
        if name == b"SELECT" and len(args) == 2 and args[1].isdigit():
            number = int(args[1])
            self._outside = number if number >= COUNT else -1
            self._db = self._databases[min(number, COUNT - 1)]
        elif self._outside >= 0:
            self.failed[f"database {self._outside}: there are {COUNT}"] += 1
        elif name == b"SCRIPT" and len(args) == 3 and args[1].upper() == b"LOAD":
            self._apart.append(RdbScript(args[2]))
            self._run(name, args)
        elif (rewrite := REWRITES.get(name)) is None:
            self._run(name, args)
        else:
            try:
                commands = rewrite(self._db, args)
            except UnsupportedValue as foreign:
                self._spoil(self._db, args[1:2], f"{foreign}; {ADVICE}")
            except (CommandError, ValueError, LookupError):  # a wrong type, or a form unknown here
                self._fail(name, args, "cannot be executed here")
            else:
                for command in commands:
                    self._run(command[0].upper(), command)

    def _run(self, name: bytes, args: Args) -> None:
        db = self._db
        if self._spoiled and name not in _ANY_VALUE and self._depends_on_spoiled(name, args):
            self._fail(name, args, "uses a key that is left out")
            return
        reply = run(db, args)
        if isinstance(reply, Failure):
            self._fail(name, args, f"fails here ({reply.text[:100]})")
        elif self._spoiled and name == b"MOVE" and reply == 0:  # a spoiled key may be in its way
            self._fail(name, args, "uses a key that is left out")

    def _depends_on_spoiled(self, name: bytes, args: Args) -> bool:
        if name == b"SORT" and any(b"*" in each for each in args[2:]):  # patterns name more keys
            return True
        return any(type(self._db.value(key)) is UnknownValue for key in _keys_of(args))

    def _fail(self, name: bytes, args: Args, why: str) -> None:
        """Spoil the keys that a command would have written."""
        shown, keys = name[:40].decode("latin-1"), _keys_of(args)
        if DATA.get(name) is None:  # nearly all commands write their first argument alone
            keys = keys or args[1:2]
            if name not in REWRITES:
                why = "is unknown here"
            self.failed[f"{shown} {why}"] += 1
        elif not keys or name.startswith((b"EVAL", b"FCALL")):  # a script may write any key
            self.failed[f"{shown} {why}"] += 1
        written = keys[:1] if name in _FIRST_KEY else keys
        self._spoil(self._db, written, f"{shown} {why}; {ADVICE}")

    def _spoil(self, db: Keyspace, keys: Sequence[bytes], why: str) -> None:
        self._spoiled = True
        for key in keys:
            if type(db.value(key)) is not UnknownValue:  # the first reason is the cause
                db.put(key, UnknownValue(why.encode(errors="backslashreplace")))

    def items(self) -> Iterator[Item]:
        """Yield the resulting items."""
        yield from self._apart
        yield from map(RdbLibrary, self._databases.scripts.libraries.texts.values())
        for db in self._databases:
            for index in range(SHARDS):
                for key in db.visible(index):
                    value = db.value(key)
                    assert value is not None
                    if type(value) is UnknownValue:
                        yield RdbEntry(db.number, key, UnsupportedValue(value.decode()), None)
                    else:
                        yield RdbEntry(db.number, key, value, db.deadline(key))


def _keys_of(args: Args) -> Sequence[bytes]:
    """Return the keys of a command that is known here, even if it has too many arguments."""
    command = DATA.find(args)
    known = command if isinstance(command, Command) else DATA.get(args[0])
    return known.keys_of(args) if known else ()
