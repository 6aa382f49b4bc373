"""MULTI, EXEC, DISCARD and WATCH for one client.

Commands are queued here and cross the log as one (`comitia.machines.redis.transactions`).
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, cast

from comitia.frontends.redis.actions import Action, BackendCommand, DeferredReply, NoReply
from comitia.frontends.redis.large_commands import MultipartWrite
from comitia.frontends.redis.pipeline import execute_locally, for_log, publish_reply
from comitia.frontends.redis.subscriptions import NAME_OVERHEAD
from comitia.machines.redis.arguments import CommandError
from comitia.machines.redis.command_spec import OUT_OF_MEMORY, Command, CommandTable
from comitia.machines.redis.databases import with_database
from comitia.machines.redis.large_values import steps
from comitia.machines.redis.transactions import encode_exec
from comitia.machines.redis.types.lists import List
from comitia.machines.reply import OK, Failure, Reply
from comitia.service.backend import ignore_replies
from comitia.wire.redis.parser import HEADER, MAX_REQUEST

if TYPE_CHECKING:
    from comitia.frontends.redis.connection import RedisConnection

commands = CommandTable(local=True)

_ABORTED = Failure("EXECABORT Transaction discarded because of previous errors.")
_NOT_HERE = Failure("ERR not executed: not allowed in a transaction")
_WATCHED = Failure(f"ERR not executed: keys of more than {MAX_REQUEST} bytes to be watched")
MAX_QUEUED: Final = 8 * MAX_REQUEST
"""The most bytes of a transaction that crosses the log in parts..."""
MAX_QUEUED_COMMANDS: Final = 100_000
"""...and the most commands: while they are executed, no other client is served."""
_TOO_LONG = Failure(
    f"ERR a transaction of more than {MAX_QUEUED} bytes, or of {MAX_QUEUED_COMMANDS} commands: "
    "send them in smaller ones, or without MULTI, as `pipeline(transaction=False)` of redis-py does"
)


class Transaction:
    """The commands that a client has queued since MULTI, and its watched keys."""

    __slots__ = ("_blind", "_queued", "_size", "_watched", "open", "spoiled", "watching")

    def __init__(self) -> None:
        self.watching = self._blind = False
        self._watched = 0  # bytes of the keys since the first WATCH
        self._close()

    def _close(self) -> None:
        self.open = self.spoiled = False
        self._queued: list[tuple[Command, Sequence[bytes]]] = []
        self._size = 0

    def __len__(self) -> int:
        return len(self._queued)

    @property
    def size(self) -> int:
        """Return the approximate bytes of the queued commands."""
        return self._size if self._queued else 0

    @property
    def commands(self) -> list[Command]:
        """Return the queued commands."""
        return [command for command, _ in self._queued]

    def spoil(self) -> None:
        """A command was invalid: an open transaction must not be executed."""
        self.spoiled = self.open

    def queue(self, command: Command, args: Sequence[bytes], in_parts: bool = False) -> Reply:
        """Queue `args` for EXEC; a long transaction may cross the log `in_parts`."""
        size = sum(map(len, args)) + HEADER * len(args)
        self._size += size
        if size > MAX_REQUEST or (
            self._size > MAX_REQUEST
            and (self._size > MAX_QUEUED or len(self._queued) > MAX_QUEUED_COMMANDS or not in_parts)
        ):
            self.spoil()
            self._queued.clear()
            return _TOO_LONG
        self._queued.append((command, args))
        return "QUEUED"

    def watch(self, keys: Sequence[bytes]) -> None:
        """Watch `keys` as well, which all members remember; refuse too many."""
        if not self.watching:
            self._watched = 0
        size = self._watched + sum(map(len, keys)) + NAME_OVERHEAD * len(keys)
        if size > MAX_REQUEST:
            raise CommandError(_WATCHED)
        self.watching, self._watched = True, size

    def watched(self, reply: Reply) -> Reply:
        """Take note of the reply to WATCH: without it, the next EXEC must not be executed."""
        self._blind = self._blind or isinstance(reply, Failure)
        return reply

    def barred(self, connection: RedisConnection) -> Failure | None:
        """Return why the queued commands may not be executed any more, if so."""
        door = connection.door
        if connection.restricted:
            for command, args in self._queued:
                if (denial := door.access.forbids(connection, command, args)) is not None:
                    return denial
        if door.tight and any("denyoom" in command.flags for command, _ in self._queued):
            return OUT_OF_MEMORY
        return None

    def execute(self, connection: RedisConnection) -> Action:
        """Close the transaction, and return the answer to EXEC."""
        queued, size, watching = self._queued, self._size, self.watching
        spoiled = self.spoiled or self._blind
        self._close()
        if spoiled:
            return self.unwatch(connection, _ABORTED)
        self.watching = False
        theirs: list[Sequence[bytes]] = []
        selects: list[Action] = []
        before = connection.database
        for command, args in queued:
            if command.name == "SELECT":
                selects.append(execute_locally(connection, command, args))
            elif not command.local:
                theirs.append(for_log(connection, command, args))
        # The database selected inside counts for the client once the transaction was executed.
        chosen, connection.database = connection.database, before

        def finish(replies: Reply) -> Reply:
            if not isinstance(replies, list):
                return replies
            rest, selected = iter(replies), iter(selects)
            connection.database = chosen
            merged: list[Reply] = []
            for command, args in queued:
                if command.name == "UNWATCH":  # EXEC ended the watch; these keys were named later
                    answer: Action = OK
                elif command.name == "SELECT":
                    answer = next(selected)
                else:
                    answer = (
                        execute_locally(connection, command, args) if command.local else next(rest)
                    )
                if command.group == "pubsub" and not command.local:
                    answer = publish_reply(connection, args, cast(Reply, answer))
                elif isinstance(answer, DeferredReply):
                    answer = answer.now
                elif isinstance(answer, BackendCommand) and answer.writes:
                    answer = _NOT_HERE
                elif isinstance(answer, BackendCommand) and answer.finish is not None:
                    answer = answer.finish(OK)  # the cluster has just answered
                assert not isinstance(answer, BackendCommand), "queued, but not for the queue"
                if not isinstance(answer, NoReply):
                    merged.append(answer)
            return merged

        if not theirs and not watching:
            return finish([])
        transaction = encode_exec(_client(connection), theirs)
        if size > MAX_REQUEST:
            return _in_parts(connection, transaction, finish)
        return BackendCommand(transaction, True, finish, size, last=bool(selects))

    def refuse(self, connection: RedisConnection, failure: Failure) -> Action:
        """Close the transaction, because EXEC itself was invalid, and return the error."""
        self._close()
        reason = failure.text.removeprefix("ERR ")
        text = f"EXECABORT Transaction discarded because of: {reason}"
        return self.unwatch(connection, Failure(text))

    def discard(self, connection: RedisConnection) -> Action:
        """Close the transaction, and return the answer to DISCARD."""
        self._close()
        return self.unwatch(connection, OK)

    def unwatch(self, connection: RedisConnection, reply: Reply) -> Action:
        """Stop watching all keys, and return `reply`."""
        self._blind = False
        if not self.watching:
            return reply
        self.watching = False
        return BackendCommand([b"UNWATCH", _client(connection)], True, lambda _: reply)

    def abandon(self, connection: RedisConnection) -> None:
        """Forget everything: the client has gone, or starts anew."""
        self._close()
        self._blind = False
        if self.watching:
            self.watching = False
            connection.door.backend.write([[b"UNWATCH", _client(connection)]], 0, ignore_replies)


def _in_parts(
    connection: RedisConnection, transaction: Sequence[bytes], finish: Callable[[Reply], Reply]
) -> Action:
    """Return the answer to an EXEC whose transaction is too long for one log entry."""
    name, words = b"comitia:exec:" + secrets.token_hex(8).encode(), List()
    words.append(transaction[2:])
    last = [*transaction[:2], b"0", name, b"%d" % len(words)]
    backend = connection.backend
    later = DeferredReply(
        lambda tell: MultipartWrite(backend, steps(name, words), last, tell).begin(), _NOT_HERE
    )
    later.finish = finish
    return later


def _client(connection: RedisConnection) -> bytes:
    return b"%d" % connection.id


@commands.command(
    "MULTI", 1, "noscript loading stale fast allow_busy", since="1.2.0", group="transactions",
    summary="Begins a transaction: what follows is queued until EXEC", free=True, at_once=True,
)  # fmt: skip
def multi(connection: RedisConnection, args: Sequence[bytes]) -> Action:
    """MULTI"""
    if connection.transaction.open:
        return Failure("ERR MULTI calls can not be nested")
    connection.transaction.open = True
    return OK


@commands.command(
    "EXEC", 1, "noscript loading stale skip_slowlog", since="1.2.0", group="transactions",
    summary="Executes everything queued since MULTI, with nothing in between",
    free=True, at_once=True,
)  # fmt: skip
def exec_(connection: RedisConnection, args: Sequence[bytes]) -> Action:
    """EXEC"""
    transaction = connection.transaction
    if not transaction.open:
        return Failure("ERR EXEC without MULTI")
    if (failure := transaction.barred(connection)) is not None:
        return transaction.refuse(connection, failure)
    return transaction.execute(connection)


@commands.command(
    "DISCARD", 1, "noscript loading stale fast allow_busy", since="2.0.0", group="transactions",
    summary="Forgets everything queued since MULTI, and the watched keys", free=True, at_once=True,
)  # fmt: skip
def discard(connection: RedisConnection, args: Sequence[bytes]) -> Action:
    """DISCARD"""
    if not connection.transaction.open:
        return Failure("ERR DISCARD without MULTI")
    return connection.transaction.discard(connection)


@commands.command(
    "WATCH", -2, "noscript loading stale fast allow_busy", keys=(1, -1, 1), since="2.2.0",
    group="transactions", summary="Lets the next EXEC fail if one of these keys changes",
    free=True, at_once=True,
)  # fmt: skip
def watch(connection: RedisConnection, args: Sequence[bytes]) -> Action:
    """WATCH key [key ...]"""
    if connection.transaction.open:
        return Failure("ERR WATCH inside MULTI is not allowed")
    connection.transaction.watch(args[1:])
    watched = connection.transaction.watched
    command = with_database(connection.database, [b"WATCH", _client(connection), *args[1:]])
    return BackendCommand(command, True, watched)


@commands.command(
    "UNWATCH", 1, "noscript loading stale fast allow_busy", since="2.2.0", group="transactions",
    summary="Forgets the keys that WATCH named", free=True,
)  # fmt: skip
def unwatch(connection: RedisConnection, args: Sequence[bytes]) -> Action:
    """UNWATCH"""
    return connection.transaction.unwatch(connection, OK)
