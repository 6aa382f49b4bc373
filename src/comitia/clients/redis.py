"""A client of a Redis port for internal tools that act as users: torture, bench, dashboard."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from random import Random
from typing import Any

import hiredis

from comitia.clients.admin import credentials
from comitia.clients.errors import REQUEST_TIMEOUT_S, IndeterminateOutcome, RequestRefused
from comitia.system.addresses import Address
from comitia.wire.redis.encoder import bulk_command
from comitia.wire.redis.outcomes import CommandOutcome, said


class RedisConnection:
    """One connection.  After an error it cannot be used any more."""

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, patience_s: float
    ) -> None:
        self._reader, self._writer, self._patience_s = reader, writer, patience_s
        self._parser = hiredis.Reader()

    @classmethod
    async def open(cls, at: Address, patience_s: float) -> RedisConnection:
        """Connect within `patience_s`, and wait as long for each answer.  Raises OSError."""
        async with asyncio.timeout(patience_s):
            return cls(*await credentials.open(at), patience_s)

    async def ask(self, *commands: Sequence[bytes]) -> list[Any]:
        """Return the replies; errors of the server are `hiredis.ReplyError` objects among them.

        Raises OSError if replies are missing: unanswered commands may have been executed.
        """
        self._writer.write(b"".join(map(bulk_command, commands)))
        replies: list[Any] = []
        async with asyncio.timeout(self._patience_s):
            while len(replies) < len(commands):
                try:
                    reply = self._parser.gets()
                except hiredis.ProtocolError as error:
                    raise ConnectionError("the server does not speak Redis' protocol") from error
                if reply is not False:
                    replies.append(reply)
                elif data := await self._reader.read(1 << 16):
                    self._parser.feed(data)
                else:
                    raise ConnectionResetError("the node closed the connection")
        return replies

    def close(self) -> None:
        """Close the connection, whatever is under way."""
        self._writer.transport.abort()


class RedisClient:
    """A connection to the Redis port of one of several nodes, renewed when necessary."""

    def __init__(self, targets: Callable[[], Sequence[Address]], random: Random) -> None:
        self._targets, self._random = targets, random
        self._client: RedisConnection | None = None

    async def ask(self, *args: bytes) -> object:
        """Return the reply.  Raises Refused or Unknown."""
        if self._client is None:
            at = self._random.choice(self._targets())
            try:
                self._client = await RedisConnection.open(at, REQUEST_TIMEOUT_S)
            except OSError as error:
                raise RequestRefused(f"{at} is not reached: {error}") from error
        try:
            [reply] = await self._client.ask(args)
        except OSError as error:
            self.hang_up()
            raise IndeterminateOutcome(str(error) or "no answer in time") from error
        if isinstance(reply, hiredis.ReplyError):
            if self._random.random() < 0.5:
                self.hang_up()  # another node may know better
            refused = said(str(reply)) is CommandOutcome.NOT_EXECUTED
            raise (RequestRefused if refused else IndeterminateOutcome)(str(reply))
        return reply.decode("utf-8", "replace") if isinstance(reply, bytes) else reply

    async def read(self, key: bytes) -> object:
        return await self.ask(b"GET", key)

    async def write(self, key: bytes, value: bytes) -> None:
        await self.ask(b"SET", key, value)

    async def increment(self, key: bytes) -> int:
        value = await self.ask(b"INCR", key)
        assert isinstance(value, int)
        return value

    async def count(self, key: bytes) -> int:
        return int(str(await self.read(key) or 0))

    def hang_up(self) -> None:
        """Ask another node next time."""
        if self._client is not None:
            self._client.close()
            self._client = None
