"""Connections to the member's process that belong to one caller: a thread, or an event loop.

The caller sends its questions and reads the answers itself, so no other thread has to run for its
calls.  If a signal handler, say, interrupts a thread, this only affects its own line, which is not
used again.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec

from comitia.embedded.call import GRACE_S, PendingCall
from comitia.embedded.ipc.server import (
    GOODBYE,
    LENGTH,
    FrameBuffer,
    ReplyFrame,
    decode_error,
    encode,
    socket_path,
)
from comitia.machines.reply import unpack_replies

SEND_FLAGS = getattr(socket, "MSG_DONTWAIT", 0) | getattr(socket, "MSG_NOSIGNAL", 0)
ATOMIC_SEND_BYTES = 16 << 10
"""Up to this size, Linux accepts the bytes of one non-blocking call as a whole or not at all."""
STEP_S = 0.1
"""Timeouts of a socket are multiples of this, so that most calls need not set a new one."""
_TIMEVAL = struct.Struct("@ll")

_decode = msgspec.msgpack.Decoder(ReplyFrame).decode


class Channel:
    """A connection that nobody else uses."""

    def __init__(self, directory: Path) -> None:
        """Raises OSError if no process listens, or it is too busy."""
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.setblocking(False)
        try:
            with socket_path(directory) as path:
                self._socket.connect(path)
        except OSError:
            self._socket.close()
            raise
        self._arriving = FrameBuffer()

    def __del__(self) -> None:
        self._socket.close()

    def hang_up(self, how: int) -> None:
        """Send no more questions, or close the line."""
        with suppress(OSError):
            self._socket.shutdown(how)

    def let_go(self, nowhere: int) -> None:
        """Forget the line in a child process: it belongs to the parent."""
        os.dup2(nowhere, self._socket.fileno(), inheritable=False)


class ThreadChannel(Channel):
    """A line that one thread at a time borrows for one question."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._socket.setblocking(True)
        self._timeout_s = 0.0
        self.busy = False
        """Whether an answer is still due: for ever, if the caller was interrupted."""

    def send(self, ask: PendingCall, data: bytes) -> bool:
        """Send the question; return whether that was possible at once."""
        self.busy = ask.handed_in = True
        try:
            self._socket.send(data, SEND_FLAGS)
        except OSError:
            ask.handed_in = False
            return False
        return True

    def hear(self, ask: PendingCall, number: int) -> bool:
        """Wait for the answer to `ask`, as long as its caller does.

        Return False if there will be no answer: the process has ended.  If it ended cleanly, or the
        question came too late for it, `ask` is no longer `handed_in`.
        """
        while True:
            left_s = ask.left_s + GRACE_S
            if not left_s <= self._timeout_s < left_s + STEP_S:
                self._wait_for(left_s)
            try:
                size = self._socket.recv_into(self._arriving.room())
            except BlockingIOError:
                ask.late = True
                return True
            except OSError:
                size = 0
            if not size:
                return False
            for data in self._arriving.came(size):
                told, fate, reply = _decode(data)
                if told == GOODBYE or fate == "again":
                    # Questions without an earlier answer were not accepted, and never will be.
                    ask.handed_in = False
                    return False
                if told == number:
                    self.busy = False
                    ask.end(unpack_replies(reply) if fate == "done" else decode_error(fate, reply))
                    return True

    def _wait_for(self, seconds: float) -> None:
        """Set the system's timeout for the socket."""
        steps = int(seconds / STEP_S) + 1
        self._timeout_s = steps * STEP_S
        whole, part_s = divmod(self._timeout_s, 1)
        value = _TIMEVAL.pack(int(whole), int(1e6 * part_s))
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, value)


class LoopChannel(Channel):
    """The line of an event loop, whose coroutines ask many questions at a time."""

    def __init__(
        self,
        directory: Path,
        loop: asyncio.AbstractEventLoop,
        unanswered: Callable[[list[PendingCall]], None],
    ) -> None:
        """`unanswered` receives the calls that the process does not take, or not answer.

        Raises OSError as `Channel`, and NotImplementedError if `loop` cannot watch a socket.
        """
        super().__init__(directory)
        self._unanswered = unanswered
        self._numbers = itertools.count()
        self._turn: list[PendingCall] = []  # of this turn of the loop
        self._asked: dict[int, PendingCall] = {}
        self._alone = False  # whether the last answer came alone
        self._sends_soon = False
        self.over = False
        """Whether the process has ended."""
        loop.add_reader(self._socket, self._read)

    def ask(self, ask: PendingCall) -> None:
        """Send the question, together with those of other coroutines in this turn of the loop."""
        self._turn.append(ask)
        if self._sends_soon:
            return
        if self._alone and not self._asked:  # one coroutine seems to call at a time
            self._send()
        else:
            self._send_soon()

    def _send_soon(self) -> None:
        if not self._sends_soon:
            asyncio.get_running_loop().call_soon(self._send)
            self._sends_soon = True

    def _send(self) -> None:
        asks, self._turn, self._sends_soon = self._turn, [], False
        if not asks:
            return
        parts: list[bytes] = []
        for ask, number in zip(asks, self._numbers, strict=False):
            question = encode((number, ask.way, ask.command, ask.until_s))
            parts += LENGTH.pack(len(question)), question
            ask.handed_in = True
            self._asked[number] = ask
        data = b"".join(parts)
        if len(data) <= ATOMIC_SEND_BYTES:
            with suppress(OSError):  # it is full or closed
                self._socket.send(data, SEND_FLAGS)
                return
        for _ in asks:
            self._asked.popitem()[1].handed_in = False
        self._unanswered(asks)

    def _read(self) -> None:
        try:
            size = self._socket.recv_into(self._arriving.room())
        except BlockingIOError:
            return
        except OSError:
            size = 0
        answers = self._arriving.came(size)
        self._alone = len(answers) == 1
        for data in answers:
            number, fate, reply = _decode(data)
            if fate == "done":
                self._asked.pop(number).end(unpack_replies(reply))
            elif number == GOODBYE:
                for ask in self._asked.values():
                    ask.handed_in = False  # it was not accepted, and never will be
                size = 0
            elif fate == "again":
                self._asked[number].handed_in = False
                self._unanswered([self._asked.pop(number)])
            else:
                self._asked.pop(number).end(decode_error(fate, reply))
        if not size:
            self._end()
        elif len(answers) > 1:
            self._send_soon()  # right behind the coroutines that go on now, in the same turn

    def _end(self) -> None:
        self.over = True
        asyncio.get_running_loop().remove_reader(self._socket)
        self.hang_up(socket.SHUT_RDWR)
        asked, self._asked = self._asked, {}
        self._unanswered(list(asked.values()))
