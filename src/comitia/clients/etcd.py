"""A client of etcd's JSON gateway that retries nothing, so its caller knows every outcome."""

from __future__ import annotations

import asyncio
import contextlib
import json
from base64 import b64encode
from collections.abc import AsyncGenerator, Callable, Sequence
from random import Random
from typing import Any, Final

from comitia.clients.errors import (
    REQUEST_TIMEOUT_S,
    IndeterminateOutcome,
    RequestRefused,
    UnexpectedReply,
)
from comitia.clients.request_gate import RequestGate
from comitia.system.addresses import Address

INDETERMINATE_CODES: Final = (1, 2, 4, 8, 14)
"""The codes of gRPC for cancelled, unknown, deadline exceeded, exhausted and unavailable."""
NOT_EXECUTED: Final = "there is no connection available"
"""After this message, and no other, etcd's own client repeats a write."""


class EtcdErrorReply(UnexpectedReply):
    """The server has answered with an error that a healthy cluster would give as well."""


class EtcdClient:
    """A connection to one of several servers, renewed when necessary."""

    def __init__(
        self, targets: Callable[[], Sequence[Address]], random: Random, curtain: RequestGate
    ) -> None:
        self._targets, self._random, self.curtain = targets, random, curtain
        self._stream: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def call(
        self, path: str, patience_s: float = REQUEST_TIMEOUT_S, /, **request: object
    ) -> Any:
        """Return the only answer to a request.  Raises Refused, Unknown, Declined."""
        answers = [answer async for answer in self.answers(path, patience_s, **request)]
        if len(answers) != 1:
            raise IndeterminateOutcome(f"{path} gave {len(answers)} answers")
        return answers[0]

    async def answers(
        self, path: str, patience_s: float, /, **request: object
    ) -> AsyncGenerator[Any, None]:
        """Yield the answers to a request as they come.  Raises Refused, Unknown, Declined."""
        act = await self.curtain.wait()
        reader, writer = await self._connection()
        body = json.dumps(request, default=lambda value: b64encode(value).decode()).encode()
        head = f"POST /v3/{path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
        writer.write(head.encode() + body)
        lines, complete = _lines(reader), False
        try:
            while True:
                async with asyncio.timeout(patience_s):
                    line = await anext(lines, None)
                if line is None:
                    break
                self.curtain.check(act)
                yield _result(path, line)
            complete = True
        except (OSError, EOFError) as error:
            raise IndeterminateOutcome(str(error) or "no answer in time") from error
        finally:
            if not complete:
                self.hang_up()

    async def _connection(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        if self._stream is not None and self._stream[0].at_eof():
            self.hang_up()
        if self._stream is None:
            at = self._random.choice(self._targets())
            try:
                async with asyncio.timeout(REQUEST_TIMEOUT_S):
                    self._stream = await asyncio.open_connection(at.host, at.port)
            except OSError as error:
                raise RequestRefused(f"{at} is not reached: {error}") from error
        return self._stream

    def hang_up(self) -> None:
        """Ask any server next time."""
        if self._stream is not None:
            self._stream[1].transport.abort()
            self._stream = None


async def _lines(reader: asyncio.StreamReader) -> AsyncGenerator[bytes, None]:
    """Yield the lines in the body of one response."""
    head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").lower()
    _, sized, size = head.partition("\r\ncontent-length:")
    rest = await reader.readexactly(int(size.split()[0])) if sized else b""
    while not sized:
        length = int(await reader.readuntil(b"\r\n"), 16)
        if not length:
            while await reader.readuntil(b"\r\n") != b"\r\n":
                continue  # a trailer
            break
        *lines, rest = (rest + (await reader.readexactly(length + 2))[:-2]).split(b"\n")
        for line in filter(None, lines):
            yield line
    for line in rest.splitlines():
        yield line


def _result(path: str, line: bytes) -> Any:
    """Return the answer in a line.  Raises Refused, Unknown, Declined."""
    answer = None
    with contextlib.suppress(ValueError):
        answer = json.loads(line)
    if not isinstance(answer, dict):
        raise UnexpectedReply(f"{path} was answered with {line[:80]!r}")
    if "error" not in answer:
        return answer.get("result", answer)
    error = answer["error"] if isinstance(answer["error"], dict) else answer  # in a stream or not
    message = f"{path}: {error.get('message', answer['error'])}"
    if NOT_EXECUTED in message:
        raise RequestRefused(message)
    unknown = error.get("code", error.get("grpc_code")) in INDETERMINATE_CODES
    raise (IndeterminateOutcome if unknown else EtcdErrorReply)(message)
