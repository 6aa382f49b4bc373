"""The Unix socket in a data folder, through which other processes of the program reach its member.

    length (4 bytes), then (number, way, command, until when the caller waits)
    length (4 bytes), then (number, fate, reply)

An answer with the number `GOODBYE` asks the other process to send no more questions.  It then
closes its side of the connection; its earlier questions are still answered, so no call is in doubt
when a member ends.

Deadlines use the clock that all processes of a machine share: `time.monotonic`.  The member's side
is an asyncio protocol, the other side a thread that reads: `client.py`.
"""

from __future__ import annotations

import asyncio
import os
import socket
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Literal

import msgspec

from comitia.embedded.call import CallKind, PendingCall
from comitia.embedded.errors import NotExecuted, OutcomeUnknown
from comitia.machines.reply import Reply, pack_replies
from comitia.node.storage import datadir

GOODBYE = -1
LENGTH = struct.Struct("<I")
BUFFER_BYTES = 1 << 16
LONGEST_PATH = 100
"""In bytes: few systems accept longer paths for a socket."""
OPEN_FILES = "/proc/self/fd"
"""The folder in which Linux lists the open files of a process."""

CallStatus = Literal["done", "not", "unknown", "again"]
RequestFrame = tuple[int, CallKind, list[bytes], float]
ReplyFrame = tuple[int, CallStatus, bytes]

encode = msgspec.msgpack.Encoder().encode
_HEAD, _length_at = LENGTH.size, LENGTH.unpack_from
_decode = msgspec.msgpack.Decoder(RequestFrame).decode


@contextmanager
def socket_path(directory: Path) -> Iterator[str]:
    """Yield the path of the socket in `directory`, by way of a short link if it is too long."""
    path = str(directory / datadir.SOCKET)
    if len(os.fsencode(path)) <= LONGEST_PATH:
        yield path
        return
    if not os.path.isdir(OPEN_FILES):  # macOS
        with TemporaryDirectory(prefix="comitia", dir="/tmp") as short:
            os.symlink(directory, f"{short}/data")
            yield f"{short}/data/{datadir.SOCKET}"
        return
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield f"{OPEN_FILES}/{fd}/{datadir.SOCKET}"
    finally:
        os.close(fd)


def open_listener(directory: Path) -> socket.socket:
    """Return the socket in `directory`, which this process has locked.  Raises OSError."""
    (directory / datadir.SOCKET).unlink(missing_ok=True)  # the socket of a process that was killed
    sock = socket.socket(socket.AF_UNIX)
    try:
        with socket_path(directory) as path:
            sock.bind(path)
            os.chmod(path, 0o600)
        sock.listen(256)
        sock.setblocking(False)
    except OSError:
        sock.close()
        raise
    return sock


def encode_outcome(reply: Reply | Exception) -> tuple[CallStatus, bytes]:
    """Return the outcome of a call, encoded for another process."""
    if not isinstance(reply, Exception):
        return "done", pack_replies(reply)
    if isinstance(reply, OutcomeUnknown):
        return "unknown", str(reply).encode()
    return "again" if isinstance(reply, MemberClosed) else "not", str(reply).encode()


def decode_error(fate: CallStatus, data: bytes) -> Exception:
    """Return the exception that another process has encoded."""
    return (OutcomeUnknown if fate == "unknown" else NotExecuted)(data.decode())


class MemberClosed(NotExecuted):
    """The member ends; another process may take over."""


class FrameBuffer:
    """Bytes from a socket, in a reused buffer, split into messages by the `LENGTH` before each."""

    def __init__(self) -> None:
        self._room = memoryview(bytearray(BUFFER_BYTES))
        self._filled = 0

    def room(self) -> memoryview:
        """Return the free part of the buffer."""
        if not self._filled:
            return self._room
        if len(self._room) - self._filled < BUFFER_BYTES // 2:
            self._room = memoryview(bytearray(self._room) + bytes(len(self._room)))
        return self._room[self._filled :]

    def came(self, size: int) -> list[memoryview]:
        """Take note of `size` new bytes there; return the complete messages.

        They are valid until `room` is called again.
        """
        room, start = self._room, 0
        filled = self._filled + size
        found = []
        while (body := start + _HEAD) <= filled:
            end = body + _length_at(room, start)[0]
            if end > filled:
                break
            found.append(room[body:end])
            start = end
        self._filled = rest = filled - start
        if start and (rest or len(room) > BUFFER_BYTES):  # the messages keep the old buffer
            self._room = memoryview(bytearray(rest + BUFFER_BYTES if rest else BUFFER_BYTES))
            self._room[:rest] = room[start:filled]
        return found


class IPCConnection(asyncio.BufferedProtocol):
    """The connection of one other process."""

    def __init__(self, take: Callable[[list[PendingCall]], None], all: set[IPCConnection]) -> None:
        """`all` are the present connections."""
        self._take, self._all = take, all
        self._loop = asyncio.get_running_loop()
        self._arriving = FrameBuffer()
        self._answers: list[bytes] = []
        self._flushes_soon = False
        self._due = 0  # the questions without an answer
        self._transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._all.add(self)

    def connection_lost(self, error: Exception | None) -> None:
        self._all.discard(self)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._arriving.room()

    def buffer_updated(self, nbytes: int) -> None:
        asked, now_s = [], time.monotonic()
        for data in self._arriving.came(nbytes):
            try:
                number, way, command, until_s = _decode(data)
            except msgspec.MsgspecError:  # another version of Comitia: it must connect anew
                self.abort()
                return
            asked.append(PendingCall(way, command, until_s - now_s, partial(self._tell, number)))
        if asked:
            self._due += len(asked)
            self._take(asked)
        if len(asked) > 1 and way == "query":
            self._flush_soon()  # right behind the step that answers queries, in the same turn

    def _tell(self, number: int, ask: PendingCall) -> None:
        if type(reply := ask.reply) is bytes:  # as nearly always
            data = encode((number, "done", pack_replies(reply)))
        else:
            data = encode((number, *encode_outcome(reply)))
        self._answers += LENGTH.pack(len(data)), data
        self._due -= 1
        if not self._due:
            self._flush()
        elif not self._flushes_soon:
            self._flush_soon()

    def _flush_soon(self) -> None:
        self._flushes_soon = True
        self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        """Write the answers so far at once: the last one that is due, or those of this turn."""
        self._flushes_soon = False
        if self._answers and self._transport is not None and not self._transport.is_closing():
            self._transport.write(b"".join(self._answers))
        self._answers.clear()

    def part(self) -> None:
        """Ask the process to leave when it has all its answers."""
        data = encode((GOODBYE, "again", b""))
        self._answers += LENGTH.pack(len(data)), data
        self._flush()

    def eof_received(self) -> None:
        """The process has no more questions: the connection ends once it has read its answers."""
        self._flush()

    def abort(self) -> None:
        """Disconnect the process."""
        if self._transport is not None:
            self._transport.abort()
