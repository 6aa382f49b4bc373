"""One call on its way from a thread or task of the program to the member, wherever that runs."""

from __future__ import annotations

import asyncio
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Literal, cast

from comitia.machines.reply import Reply
from comitia.machines.state_machine import Command

CallKind = Literal["command", "query", "local"]
OnReply = Callable[["PendingCall"], None]
"""Called, in any thread, when a call was answered."""

GRACE_S = 1.0
"""How much longer than requested a caller waits, so that the member can report the outcome."""


class CallTimeout(TimeoutError):
    """The member did not even report that it was late."""

    def __init__(self, ask: PendingCall) -> None:
        super().__init__()
        self.ask = ask


class PendingCall:
    """A call, its deadline, and its answer.

    This is no `Future`: a signal handler may raise in the middle of `Future.result`, which then
    keeps its lock.  Then the member would wait for that lock when it delivers the answer, and with
    it all other callers.
    """

    __slots__ = (
        "_answered",
        "_tell",
        "command",
        "handed_in",
        "in_turn",
        "late",
        "over",
        "reply",
        "until_s",
        "way",
    )

    def __init__(
        self, way: CallKind, command: Command, within_s: float, tell: OnReply | None = None
    ) -> None:
        self.way, self.command = way, command
        self.until_s = time.monotonic() + within_s
        """The moment after which the caller no longer waits."""
        self.handed_in = False
        """Whether a cluster may execute the call: then nobody may repeat it."""
        self.in_turn = False
        """Whether the answer may wait for the turn of the caller's thread: see `reply_order.py`."""
        self.over = False
        """Whether the call was answered."""
        self.late = False
        """Whether the caller has waited for the answer in vain."""
        self.reply: Reply | Exception = None
        self._tell = tell
        self._answered: threading.Lock | None = None  # locked until the answer arrives
        if tell is None:
            self._answered = threading.Lock()
            self._answered.acquire()

    def end(self, reply: Reply | Exception) -> None:
        """Deliver the outcome to the caller, unless it already has one."""
        if self.over:
            return
        self.reply, self.over = reply, True
        if self._answered is not None:
            self._answered.release()
        if self._tell is not None:
            self._tell(self)

    def hear(self) -> None:
        """Wait until the call is `over`, or `late`."""
        assert self._answered is not None, "the caller is called back"
        if not (self.over or self.late):
            self.late = not self._answered.acquire(timeout=self.left_s + GRACE_S)

    def wait(self) -> Reply:
        """Return the reply, or raise the exception given instead; once.  Raises Unanswered."""
        if not self.over:
            self.hear()
            if self.late:
                raise CallTimeout(self)
        if isinstance(self.reply, Exception):
            raise self.reply
        return self.reply

    @property
    def awaited(self) -> bool:
        """Return whether the caller does other things meanwhile, and is called back."""
        return self._tell is not None

    @property
    def left_s(self) -> float:
        """Return how long the caller still waits."""
        return max(0.0, self.until_s - time.monotonic())

    @property
    def repeatable(self) -> bool:
        """Return whether the call may safely be repeated."""
        return self.way != "command" or not self.handed_in


async def await_reply(ask: Callable[[OnReply], PendingCall]) -> Reply:
    """Send a call for a coroutine, and return the reply.  Raises as `PendingCall.wait` does."""
    loop = asyncio.get_running_loop()
    post: ReplyInbox | None = getattr(_thread, "post", None)
    if post is None or post.loop is not loop:
        post = _thread.post = ReplyInbox(loop)
    waiting: asyncio.Future[Reply] = loop.create_future()
    asked = ask(partial(post.put, waiting))
    late = loop.call_later(asked.left_s + GRACE_S, _time_out, waiting, asked)
    try:
        return await waiting
    finally:
        late.cancel()


def _time_out(waiting: asyncio.Future[Reply], asked: PendingCall) -> None:
    if not waiting.done():
        waiting.set_exception(CallTimeout(asked))


class ReplyInbox:
    """Delivers answers to an event loop, many at a time: waking the loop costs most."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._answers: deque[tuple[asyncio.Future[Reply], PendingCall]] = deque()
        self._waking = False

    def put(self, waiting: asyncio.Future[Reply], ask: PendingCall) -> None:
        """`ask`, for which `waiting` waits, was answered; callable from any thread."""
        if asyncio._get_running_loop() is self.loop:
            _settle(waiting, ask)
            return
        self._answers.append((waiting, ask))
        if not self._waking:
            self._waking = True
            with suppress(RuntimeError):  # the loop was closed, and nobody waits any more
                self.loop.call_soon_threadsafe(self._deliver)

    def _deliver(self) -> None:
        self._waking = False  # first, so that later answers wake the loop again
        while self._answers:
            _settle(*self._answers.popleft())


def _settle(waiting: asyncio.Future[Reply], ask: PendingCall) -> None:
    if waiting.done():
        return  # cancelled
    if isinstance(ask.reply, Exception):
        waiting.set_exception(ask.reply)
    else:
        waiting.set_result(ask.reply)


_thread = cast(Any, threading.local())
