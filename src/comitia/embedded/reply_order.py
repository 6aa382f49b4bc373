"""Threads that call in a loop get their answers one after the other.

Threads that wake together can only queue for the interpreter, and the system has to wake each of
them a second time.  That costs more than the messages between two processes do.  So one thread is
woken, and wakes the next when it has made its next call and is about to sleep again.

Other threads may go on to do anything: they are woken at once, and nobody waits for them.
"""

from __future__ import annotations

import math
import threading
from collections import deque
from time import monotonic

from comitia.embedded.call import PendingCall
from comitia.machines.reply import Reply

PROMPT_S = 0.0002
"""A call is prompt if it follows the thread's last answer within this time."""
STREAK = 4
"""After this many prompt calls in a row, a thread is taken to call in a loop."""


class CallPace(threading.local):
    """How the present thread has called."""

    heard_s = -math.inf
    streak = 0


class ReplyChain:
    """Holds back answers until it is the turn of their threads."""

    def __init__(self) -> None:
        self._pace = CallPace()
        self.held: deque[tuple[PendingCall, Reply | Exception]] = deque()
        """The answers for calls that are `in_turn`.  Whoever adds some calls `wake_next`, and
        `wake_all` if they stay: any loop may end."""

    def loops(self) -> bool:
        """This thread makes a call: return whether it seems to do so in a loop."""
        pace = self._pace
        streak = pace.streak = pace.streak + 1 if monotonic() - pace.heard_s < PROMPT_S else 0
        return streak >= STREAK

    def wait(self, ask: PendingCall) -> None:
        """Let the next thread run, and wait for the answer to `ask` as long as its caller does."""
        self.wake_next()
        ask.hear()
        self._pace.heard_s = monotonic()

    def wake_next(self) -> None:
        """Deliver the oldest answer, if there is one."""
        if self.held:
            try:
                ask, reply = self.held.popleft()
            except IndexError:  # another thread was quicker
                return
            ask.end(reply)

    def wake_all(self) -> None:
        """Deliver all answers."""
        while self.held:
            self.wake_next()
