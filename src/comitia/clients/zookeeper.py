"""A ZooKeeper session that sends one request at a time, and moves between servers when it must.

Unlike a library's session, it retries nothing and sends no pings by itself: its caller knows the
outcome of every request, and can fall silent like a program that has crashed.
"""

from __future__ import annotations

import asyncio
import struct
import time
from collections.abc import Callable, Sequence
from random import Random
from typing import Final

from comitia.clients.errors import (
    REQUEST_TIMEOUT_S,
    IndeterminateOutcome,
    RequestRefused,
    UnexpectedReply,
    expiry_error,
)
from comitia.clients.request_gate import RequestGate
from comitia.system.addresses import Address

CREATE, DELETE, EXISTS, GET_DATA, SET_DATA, GET_CHILDREN, PING, SET_WATCHES = (
    1, 2, 3, 4, 5, 8, 11, 101,
)  # fmt: skip
XIDS: Final = {PING: -2, SET_WATCHES: -8}
EVENT_XID: Final = -1
EPHEMERAL, SEQUENTIAL = 1, 2
NO_NODE, NODE_EXISTS, EXPIRED = -101, -110, -112
INDETERMINATE_CODES: Final = (-4, -7, -118, -122)
"""Connection lost, operation timed out, session moved, request timed out."""
STAT: Final = struct.Struct(">qqqqiiiqiiq")
CHILDREN: Final = 9
"""The place of the number of children in a Stat."""


def integer(number: int) -> bytes:
    """Return an `int` of the protocol."""
    return struct.pack(">i", number)


def buffer(content: bytes) -> bytes:
    """Return a `buffer` of the protocol, or a frame."""
    return integer(len(content)) + content


def buffer_at(record: bytes, at: int) -> bytes:
    """Return the content of the buffer that begins at `at`."""
    (size,) = struct.unpack_from(">i", record, at)
    return record[at + 4 : at + 4 + max(size, 0)]


OPEN_ACL: Final = integer(1) + integer(31) + buffer(b"world") + buffer(b"anyone")


class ZooKeeperClient:
    """Every request raises Refused or Unknown; after Ended, the next one opens a new session."""

    def __init__(
        self,
        targets: Callable[[], Sequence[Address]],
        random: Random,
        curtain: RequestGate,
        timeout_s: float,
    ) -> None:
        self._targets, self._random, self._curtain = targets, random, curtain
        self._timeout_s = timeout_s
        self._stream: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self._xid = self._zxid = self._act = 0
        self.vanish()

    def vanish(self) -> None:
        """Forget the session without closing it."""
        self.hang_up()
        self.id, self._password = 0, bytes(16)
        self.sure_s = 0.0
        """Clients trust their session for two thirds of its timeout after an answer."""
        self.watched: set[bytes] = set()
        """The nodes whose data watches have not fired yet."""

    @property
    def outdated(self) -> bool:
        """Whether a backup was restored since the last answer: a request then ends the session."""
        return self._act != self._curtain.act

    def hang_up(self) -> None:
        """Continue the session at any server next time."""
        if self._stream is not None:
            self._stream[1].transport.abort()
            self._stream = None

    async def create(self, path: bytes, data: bytes = b"", flags: int = 0) -> bytes | None:
        """Return the path of the new node; None if it exists already."""
        request = buffer(path) + buffer(data) + OPEN_ACL + integer(flags)
        reply = await self._ask(CREATE, request, NODE_EXISTS)
        return None if reply is None else buffer_at(reply, 0)

    async def delete(self, path: bytes) -> bool:
        """Return whether there was such a node."""
        return await self._ask(DELETE, buffer(path) + integer(-1), NO_NODE) is not None

    async def set_data(self, path: bytes, data: bytes) -> bool:
        """Return whether there is such a node."""
        request = buffer(path) + buffer(data) + integer(-1)
        return await self._ask(SET_DATA, request, NO_NODE) is not None

    async def get_data(self, path: bytes, watch: bool = False) -> bytes | None:
        """Return the data of a node, if it exists; only then can it be watched."""
        reply = await self._ask(GET_DATA, buffer(path) + bytes([watch]), NO_NODE)
        if reply is not None and watch:
            self.watched.add(path)
        return None if reply is None else buffer_at(reply, 0)

    async def stat(self, path: bytes) -> tuple[int, ...] | None:
        """Return the Stat of a node, if it exists."""
        reply = await self._ask(EXISTS, buffer(path) + b"\0", NO_NODE)
        return None if reply is None else STAT.unpack(reply)

    async def children(self, path: bytes) -> list[bytes]:
        """Return the names of a node's children; a missing node has none."""
        reply = await self._ask(GET_CHILDREN, buffer(path) + b"\0", NO_NODE) or b""
        names, at = [], 4
        while at < len(reply):
            names.append(buffer_at(reply, at))
            at += 4 + len(names[-1])
        return names

    async def ping(self) -> None:
        """Tell the server that this client is alive."""
        await self._ask(PING, b"")

    async def _ask(self, kind: int, request: bytes, *expected: int) -> bytes | None:
        """Return the body of the reply; None for an `expected` error."""
        act, sent = await self._curtain.wait(), False
        try:
            async with asyncio.timeout(min(REQUEST_TIMEOUT_S, self._timeout_s * 2 / 3)):
                if self._stream is None:
                    await self._attach(act)
                sent, asked_s = True, time.monotonic()
                error, reply = await self._exchange(kind, request, act)
        except (OSError, EOFError) as broken:
            self.hang_up()
            raise (IndeterminateOutcome if sent else RequestRefused)(
                str(broken) or "no answer in time"
            ) from broken
        except IndeterminateOutcome:
            self.hang_up()
            raise
        if error and error not in expected:
            self.hang_up()
            raise UnexpectedReply(
                f"request type {kind} was answered with error {error}: {request[:60]!r}"
            )
        self.sure_s, self._act = asked_s + self._timeout_s * 2 / 3, act
        return None if error else reply

    async def _attach(self, act: int) -> None:
        """Connect to any server, and set the session's watches there."""
        at = self._random.choice(self._targets())
        self._stream = await asyncio.open_connection(at.host, at.port)
        asked = struct.pack(">iqiq", 0, self._zxid, round(self._timeout_s * 1000), self.id)
        self._stream[1].write(buffer(asked + buffer(self._password) + b"\0"))
        answer = await self._frame(act)
        _, timeout_ms, id = struct.unpack_from(">iiq", answer)
        if timeout_ms <= 0:
            raise self._ended()
        if self.id not in (0, id):
            raise UnexpectedReply(f"session {self.id:#x} was continued as {id:#x}")
        self.id, self._password, self._timeout_s = id, buffer_at(answer, 16), timeout_ms / 1000
        if self.watched:
            paths = integer(len(self.watched)) + b"".join(map(buffer, self.watched))
            request = struct.pack(">q", self._zxid) + paths + integer(0) + integer(0)
            if (error := (await self._exchange(SET_WATCHES, request, act))[0]) != 0:
                raise UnexpectedReply(f"setWatches was answered with error {error}")

    async def _exchange(self, kind: int, request: bytes, act: int) -> tuple[int, bytes]:
        """Send a request; note the events before its reply; return its error code and body."""
        assert self._stream is not None
        self._xid += 1
        xid = XIDS.get(kind, self._xid)
        self._stream[1].write(buffer(integer(xid) + integer(kind) + request))
        while True:
            frame = await self._frame(act)
            answered, zxid, error = struct.unpack_from(">iqi", frame)
            if answered != EVENT_XID:
                break
            self.watched.discard(buffer_at(frame, 24))
        if answered != xid:
            raise UnexpectedReply(f"request {xid} got the reply to request {answered}")
        if error == EXPIRED:
            raise self._ended()
        if error in INDETERMINATE_CODES:
            raise IndeterminateOutcome(f"error {error}")
        if kind not in XIDS:
            self._zxid = max(self._zxid, zxid)
        return error, frame[16:]

    async def _frame(self, act: int) -> bytes:
        assert self._stream is not None
        reader = self._stream[0]
        frame = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
        self._curtain.check(act)
        return frame

    def _ended(self) -> IndeterminateOutcome:
        error = expiry_error(f"session {self.id:#x}", 0 if self.outdated else self.sure_s)
        self.vanish()
        return error
