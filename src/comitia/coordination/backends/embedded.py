"""Sessions kept by the cluster of an object of this program, see `comitia.open`."""

from __future__ import annotations

import asyncio
from typing import Any, cast

from comitia.coordination.backends.redis_client import ErrorReply, NoAnswer
from comitia.embedded.call import CallKind, CallTimeout, await_reply
from comitia.embedded.errors import NotExecuted, OutcomeUnknown
from comitia.embedded.proxy import access_to
from comitia.machines.reply import Failure

POLL_S = 0.02
"""How often a waiting program checks whether it is its turn: this costs no message."""


class EmbeddedClient:
    """See `comitia.coordination.backends.redis_client.RedisConnectionPool`: the only member, in
    this process."""

    def __init__(self, handle: object, patience_s: float) -> None:
        """Raises TypeError unless `comitia.open` has returned `handle`."""
        self._access, self._patience_s = access_to(handle), patience_s

    def __str__(self) -> str:
        return "the object"

    async def call(self, name: str, *args: str | int) -> Any:
        """Return the reply to a command.  Raises NoAnswer, Refused."""
        if name != "COORDINATION.AWAIT":
            return await self._ask(name.partition(".")[2], *args)
        session, since, _ = args
        for _ in range(round(self._patience_s / POLL_S)):
            rows = cast(list[tuple[int, int]], await self._ask("ASK", "CLAIMS", session))
            if any(number > int(since) for _, number in rows):
                return rows
            await asyncio.sleep(POLL_S)
        return None

    async def _ask(self, word: str, *args: str | int) -> Any:
        command = [word.encode(), *(str(arg).encode() for arg in args)]
        way: CallKind = "command" if word == "DO" else "query"
        try:
            reply = await await_reply(
                lambda tell: self._access.ask(way, command, self._patience_s, tell)
            )
        except CallTimeout as late:
            raise NoAnswer(str(self._access.given_up(late.ask))) from late
        except (NotExecuted, OutcomeUnknown) as error:
            raise NoAnswer(str(error)) from error
        if isinstance(reply, Failure):
            raise ErrorReply(reply.text.removeprefix("ERR "))
        return reply

    async def close(self) -> None:
        """Do nothing: the object stays open."""
