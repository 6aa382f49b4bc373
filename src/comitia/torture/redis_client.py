"""A client that sends one command at a time to any node, and interprets the answer."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

import hiredis

from comitia.clients.redis import RedisConnection
from comitia.system.addresses import Address
from comitia.wire.redis.outcomes import Said, said

REQUEST_TIMEOUT_S = 10.0


class RequestRefused(Exception):
    """The command was not executed, and never will be."""


class IndeterminateOutcome(Exception):
    """The command may have been executed, or may yet be executed, at most once."""


class UnexpectedReply(IndeterminateOutcome):
    """No correct cluster gives this answer."""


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
            refused = said(str(reply)) is Said.NOT_EXECUTED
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
