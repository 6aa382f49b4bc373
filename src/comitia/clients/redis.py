"""A client of a Redis port for internal tools that act as users: torture, bench, dashboard."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

import hiredis

from comitia.clients.admin import credentials
from comitia.system.addresses import Address
from comitia.wire.redis.encoder import bulk_command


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
