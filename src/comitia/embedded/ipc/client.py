"""The member runs in another process of the program: calls go through its folder's door."""

from __future__ import annotations

import asyncio
import itertools
import os
import select
import socket
import sys
import threading
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from queue import Empty, SimpleQueue
from weakref import WeakKeyDictionary, WeakSet

import msgspec

from comitia.embedded.call import PendingCall
from comitia.embedded.errors import OutcomeUnknown
from comitia.embedded.ipc.channel import (
    ATOMIC_SEND_BYTES,
    SEND_FLAGS,
    Channel,
    LoopChannel,
    ThreadChannel,
)
from comitia.embedded.ipc.server import (
    GOODBYE,
    LENGTH,
    CallStatus,
    FrameBuffer,
    ReplyFrame,
    decode_error,
    encode,
    socket_path,
)
from comitia.embedded.reply_order import ReplyChain
from comitia.machines.reply import unpack_replies

DIRECT_SEND = sys.platform == "linux"
"""Whether callers send their questions themselves."""
GATHER_MS = 1
"""How long threads may take to call again, so that their calls go together."""
TURNS_PER_MS = 8
"""Threads that run one after the other get more time: a millisecond for this many."""
ENDED = "the process with this folder's member ended meanwhile"

EncodedCall = tuple[int, PendingCall, bytes]
"""The number of the question, the call, and the bytes to send."""

_decode = msgspec.msgpack.Decoder(ReplyFrame).decode


class IPCClient:
    """A connection to the member's process.

    Callers wait neither for that process nor for each other: the process may stand still, callers
    may be coroutines, and a signal handler may interrupt them, or make a call itself.  So a caller
    sends what the system accepts at once and as a whole, and a thread sends the rest.

    An event loop, and a thread that calls while no other does, use lines of their own.  Threads
    that call at the same time share the connection: those that got their answers together call
    again together, in one write, and those that call in a loop take `ReplyChain`.

    A question that was not sent may be asked elsewhere; one that was sent may not, unless the
    member allows it.  While a caller sends a question, nobody else decides about it: see `_part`.
    """

    def __init__(self, directory: Path, lost: Callable[[Collection[PendingCall]], None]) -> None:
        """`lost` receives, after the end of that process, the calls that may be asked elsewhere.

        Raises OSError if no process listens.
        """
        self._socket = socket.socket(socket.AF_UNIX)
        try:
            with socket_path(directory) as path:
                self._socket.connect(path)
        except OSError:
            self._socket.close()
            raise
        self._directory, self._lost = directory, lost
        self._lines: WeakSet[Channel] = WeakSet()
        self._parting = False
        self._calling: ThreadChannel | None = None  # the line used last
        self._numbers = itertools.count()
        self._asked: dict[int, PendingCall] = {}
        self._sending: set[int] = set()  # the questions that callers are sending
        self._questions: SimpleQueue[list[EncodedCall] | None] = SimpleQueue()
        self._writing = False  # whether only the thread sends
        self._turn = threading.RLock()  # callers hold this while they send, which takes no time
        self._gathered: deque[EncodedCall] = deque()  # of threads, for the next write
        self._expected = 0  # a write waits for this many, but not for long: see `_hear`
        self._turns = ReplyChain()
        self._free: list[ThreadChannel] = []  # the lines that no thread uses now
        self._loops: WeakKeyDictionary[asyncio.AbstractEventLoop, LoopChannel] = WeakKeyDictionary()
        self._last_loop: tuple[object, LoopChannel | None] = None, None  # quicker than `_loops`
        self._main = threading.main_thread().ident
        self.over = False
        """Whether that process has ended."""
        self._reader = threading.Thread(target=self._read, name="comitia door", daemon=True)
        self._reader.start()
        threading.Thread(target=self._write, name="comitia asks", daemon=True).start()

    def take(self, ask: PendingCall) -> None:
        """Get an answer for `ask`."""
        line = None
        if ask.awaited and (loop := asyncio._get_running_loop()) is not None:
            used, line = self._last_loop
            if used is not loop or line is None or line.over:
                line = self._loop_line(loop)
        if line is None:
            self._send([self._written(ask)], at_once=False)
        else:
            line.ask(ask)

    def take_here(self, ask: PendingCall) -> None:
        """Get an answer for `ask`, for which this thread then waits."""
        question = self._written(ask)
        number, _, data = question
        # A signal handler may interrupt the main thread, which therefore sends nothing for others.
        apart = threading.get_ident() == self._main or not (
            self._expected or self._asked or (self._calling and self._calling.busy)
        )
        if not apart:
            ask.in_turn = self._turns.loops()
            self._gathered.append(question)
            if len(self._gathered) >= self._expected:
                self._send_gathered()
            self._turns.wait(ask)
        elif DIRECT_SEND and len(data) <= ATOMIC_SEND_BYTES and (line := self._line()) is not None:
            self._calling = line
            if not (line.send(ask, data) and line.hear(ask, number)):
                self._ask_elsewhere([ask])
            elif not line.busy:
                self._free.append(line)
        else:
            self._send([question], at_once=False)

    def _line(self) -> ThreadChannel | None:
        """Return a connection that no other thread uses; None if there can be none."""
        try:
            return self._free.pop()
        except IndexError:
            if self._parting:
                return None
        try:
            line = ThreadChannel(self._directory)
        except OSError:
            return None
        self._lines.add(line)
        return line

    def _ask_elsewhere(self, asks: list[PendingCall]) -> None:
        """A line has not taken `asks`, or the process has ended without answering them."""
        again = []
        for ask in asks:
            if ask.repeatable:
                again.append(self._written(ask))
            else:
                ask.end(OutcomeUnknown(ENDED))
        if again:
            self._send(again, at_once=False)  # which also finds the next process

    def _written(self, ask: PendingCall) -> EncodedCall:
        number = next(self._numbers)
        data = encode((number, ask.way, ask.command, ask.until_s))
        return number, ask, LENGTH.pack(len(data)) + data

    def _send_gathered(self) -> None:
        """Send the questions of several threads together."""
        questions: list[EncodedCall] = []
        while self._gathered:
            try:
                questions.append(self._gathered.popleft())
            except IndexError:  # another thread sends them
                break
        if questions:
            self._send(questions, at_once=DIRECT_SEND)

    def _loop_line(self, loop: asyncio.AbstractEventLoop) -> LoopChannel | None:
        """Return the connection of `loop`, which runs in this thread; None if there can be none."""
        line = self._loops.get(loop)
        if DIRECT_SEND and (line is None or line.over) and not self._parting:
            try:
                line = self._loops[loop] = LoopChannel(self._directory, loop, self._ask_elsewhere)
            except (OSError, NotImplementedError):
                return None
            self._lines.add(line)
        self._last_loop = loop, line
        return line

    def _send(self, questions: list[EncodedCall], at_once: bool) -> None:
        """Send `questions` here, if the system accepts them `at_once`; else the thread does."""
        numbers, asks, parts = zip(*questions, strict=True)
        self._sending.update(numbers)
        for number, ask, _ in questions:
            self._asked[number] = ask
            ask.handed_in = at_once  # before any answer could arrive
        if not (at_once and self._sent_at_once(b"".join(parts))):
            for ask in asks:
                ask.handed_in = False
            self._questions.put(questions)
        self._sending.difference_update(numbers)
        if self.over:  # last, so that either this caller or `_write` finds it
            self._part()

    def _sent_at_once(self, data: bytes) -> bool:
        if len(data) > ATOMIC_SEND_BYTES:
            return False
        try:
            with self._turn:
                return not self._writing and self._socket.send(data, SEND_FLAGS) > 0
        except OSError:  # the socket is full or closed
            return False

    def _write(self) -> None:
        more = True
        while more and (questions := self._questions.get()) is not None:
            self._writing = True
            with self._turn:  # every caller that had begun to send has finished
                pass
            with suppress(Empty):  # all waiting questions are sent together
                while more := (others := self._questions.get_nowait()) is not None:
                    questions = questions + others
            self._send_all(questions)
            if self._questions.empty():
                self._writing = False
        self._hang_up(socket.SHUT_WR)
        self._reader.join()  # earlier questions have their answers
        self.over = True
        self._part()

    def _send_all(self, questions: list[EncodedCall]) -> None:
        for _, ask, _ in questions:
            ask.handed_in = True
        data, sent = memoryview(b"".join([data for _, _, data in questions])), 0
        try:
            while sent < len(data):
                sent += self._socket.send(data[sent:])
        except OSError:
            self._hang_up(socket.SHUT_RDWR)
            end = 0
            for _, ask, question in questions:
                end += len(question)
                ask.handed_in = end <= sent  # half a question does not count

    def _read(self) -> None:
        try:
            self._hear()
        finally:
            self._hang_up(socket.SHUT_RDWR)
            self._questions.put(None)
            self._wait_no_longer()

    def _hear(self) -> None:
        arriving, poll = FrameBuffer(), select.poll()
        poll.register(self._socket, select.POLLIN)
        held, limit_ms = self._turns.held, GATHER_MS
        while True:
            # A caller may have seen the earlier `_expected`, and left its question to wait.
            if (self._expected or self._gathered or held) and not poll.poll(limit_ms):
                self._wait_no_longer()
            if not (size := self._received(arriving.room())):
                break
            answers = arriving.came(size)
            together = len(answers) + len(self._gathered)
            self._expected = together if together > 1 else 0
            for data in answers:
                self._answer(*_decode(data))
            limit_ms = GATHER_MS + len(held) // TURNS_PER_MS
            self._turns.wake_next()

    def _wait_no_longer(self) -> None:
        """Let no thread wait for another any more."""
        self._expected = 0  # first: later callers send by themselves
        self._send_gathered()
        self._turns.wake_all()

    def _answer(self, number: int, fate: CallStatus, reply: bytes) -> None:
        if number == GOODBYE:
            self._parting = True
            for line in list(self._lines):
                line.hang_up(socket.SHUT_WR)
            self._questions.put(None)
        elif fate == "again":
            self._asked[number].handed_in = False  # and goes to the next process
        else:
            ask = self._asked.pop(number)
            outcome = unpack_replies(reply) if fate == "done" else decode_error(fate, reply)
            if ask.in_turn:
                self._turns.held.append((ask, outcome))
            else:
                ask.end(outcome)

    def _received(self, room: memoryview) -> int:
        try:
            return self._socket.recv_into(room)
        except OSError:
            return 0

    def _part(self) -> None:
        """Send nothing more, and expect no further answers.

        A question that is just being sent is left to its caller, which comes here when it knows the
        result.
        """
        again = []
        for number in list(self._asked):
            if number in self._sending:
                continue
            if (ask := self._asked.pop(number, None)) is None:
                continue  # another thread was here, too
            if ask.repeatable:
                again.append(ask)
            else:
                ask.end(OutcomeUnknown(ENDED))
        self._lost(again)

    @property
    def is_here(self) -> bool:
        """Return False: the member runs elsewhere."""
        return False

    def close(self) -> None:
        """Close the connection; unanswered calls are `lost`."""
        self._parting = True
        self._hang_up(socket.SHUT_RDWR)
        for line in list(self._lines):
            line.hang_up(socket.SHUT_RDWR)

    def _hang_up(self, how: int) -> None:
        with suppress(OSError):  # the other side closed first
            self._socket.shutdown(how)

    def let_go(self) -> None:
        """Forget the connection in a child process: it belongs to the parent."""
        nowhere = os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC)
        os.dup2(nowhere, self._socket.fileno(), inheritable=False)
        for line in list(self._lines):
            line.let_go(nowhere)
        os.close(nowhere)
