"""How long a lock counts as held: decided here, by a clock that nobody can set."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine
from typing import Any, Generic, TypeVar

from comitia.coordination.errors import Lost, Unreachable

R = TypeVar("R")

RETRY_S = 0.05
"""The pause before a renewal that failed is tried again."""
MAX_SLEEP_S = 0.5
"""The longest sleep: while the machine is suspended, a sleep stands still although time passes."""
CLOCK_JUMP_S = 0.3
"""If the clock that people set jumps ahead by this much, the machine was probably paused."""
_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


def elapsed_s() -> float:
    """Return the seconds since this machine started, including those in which it was suspended."""
    return time.clock_gettime(_CLOCK)


def wall_clock_offset_s() -> float:
    """Return how far the clock that people set is ahead of the one that nobody can set."""
    return time.time() - elapsed_s()


async def with_timeout(coroutine: Coroutine[Any, Any, R], seconds: float | None) -> R:
    """Return the result of `coroutine`.  Raises TimeoutError after this many seconds, in any case.

    `asyncio.timeout` waits for the end of the coroutine that it has cancelled.  A client library
    that is just connecting may mistake the cancellation for a failed connection, and go on.
    """
    task = asyncio.ensure_future(coroutine)
    try:
        await asyncio.wait([task], timeout=seconds)
        if task.done():
            return task.result()
        raise TimeoutError
    finally:
        if not task.done():
            ending = asyncio.ensure_future(cancel_and_wait(task))
            _cancellations.add(ending)
            ending.add_done_callback(_cancellations.discard)


async def cancel_and_wait(task: asyncio.Future[Any]) -> None:
    """Cancel `task` repeatedly until it has ended."""
    while not task.done():
        task.cancel()
        await asyncio.wait([task], timeout=RETRY_S)
    if not task.cancelled():
        task.exception()  # nobody else collects its result


async def wait_done(task: asyncio.Future[Any]) -> None:
    """Wait until `task` has ended, with any result."""
    await asyncio.wait([task])
    if not task.cancelled():
        task.exception()


class SingleFlight(Generic[R]):
    """One call at a time, shared by all callers that wait for it.  It continues when they give up,
    so that the next caller need not start again.
    """

    def __init__(self, call: Callable[[], Coroutine[Any, Any, R]]) -> None:
        self._call = call
        self._task: asyncio.Task[R] | None = None

    async def result(self) -> R:
        """Return the result of the call under way, or of a new one."""
        if (others := self._task) is not None and not others.done():
            await asyncio.wait([others])
            if not others.cancelled() and others.exception() is None:
                return others.result()
            # That call began before this caller's, and so gave up earlier.
        if self._task is None or self._task.done():
            self._task = asyncio.get_running_loop().create_task(self._call())
            self._task.add_done_callback(lambda task: task.cancelled() or task.exception())
        return await asyncio.shield(self._task)


_cancellations: set[asyncio.Future[None]] = set()


class Lease:
    """Holds for `ttl_s` after the *start* of the last confirmed renewal.

    Servers count from the arrival of the renewal, which is later.  So a holder knows that its lock
    may be lost before any other program can have it, whether or not a server answers.

    Beyond that time the lease is *in doubt*: the servers may have ended the session, or may only be
    unavailable.  A program that asks for its lock then, or has a callback for the loss, is told
    that it is lost, and the lease ends.  Otherwise a `resumable` lease holds again with the next
    confirmed renewal, which proves that the session has lasted, and with it all its locks.
    """

    def __init__(self, ttl_s: float, since_s: float, resumable: bool = False) -> None:
        self.ttl_s, self._resumable = ttl_s, resumable
        self.deadline_s = since_s + ttl_s
        self.why = ""
        """The reason for the end, once the lease has ended."""
        self.problem = ""
        """The cause of the last failed renewal, if it was more than silence."""
        self._told: dict[object, Callable[[], object]] = {}
        self._urgent: set[object] = set()  # the listeners that must hear of a doubt

    @property
    def in_doubt(self) -> bool:
        """Return whether the lease has not ended, but nothing may rely on it at present."""
        return not self.why and elapsed_s() >= self.deadline_s

    @property
    def _ends_in_doubt(self) -> bool:
        return bool(self._urgent) or not self._resumable

    @property
    def over(self) -> bool:
        """Return whether the lease has ended; one in doubt ends with this question, for good."""
        if self.in_doubt:
            problem = f": {self.problem}" if self.problem else ""
            self.why = f"it was not renewed for {self.ttl_s:g} s{problem}"
        return bool(self.why)

    async def resolved(self, within_s: float) -> None:
        """Wait while the lease is in doubt, but no longer than `within_s`."""
        until_s = elapsed_s() + within_s
        while self._resumable and self.in_doubt and elapsed_s() < until_s:
            await asyncio.sleep(RETRY_S)

    def check(self, what: str) -> None:
        """Raise Lost if the lease has ended."""
        if self.over:
            raise Lost(f"{what} is lost: {self.why}")

    def end(self, why: str) -> None:
        """End the lease, and notify the listeners; in the session's loop."""
        self.why = self.why or why
        told, self._told = self._told, {}
        for tell in told.values():
            tell()

    def on_end(self, key: object, tell: Callable[[], object], urgent: bool = False) -> None:
        """Call `tell` in the session's loop when the lease ends, at once if it has.

        With an `urgent` listener, the lease ends as soon as it is in doubt.
        """
        if self.why or (urgent and self.over):
            tell()
        else:
            self._told[key] = tell
            if urgent:
                self._urgent.add(key)

    def forget(self, key: object) -> None:
        """Remove the listener `key`."""
        self._told.pop(key, None)
        self._urgent.discard(key)

    async def keep(self, renew: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Renew the lease after every third of its time, until it ends.

        `renew` raises Lost if the servers say that it has ended.

        No clock of a virtual machine shows how long its hypervisor has paused it.  But the clock
        that people set is often corrected soon afterwards: then the session asks the servers at
        once.
        """
        pause_s = self.ttl_s / 3
        while True:
            next_s, shown_s = elapsed_s() + pause_s, wall_clock_offset_s()
            if self._ends_in_doubt or not self.in_doubt:
                next_s = min(next_s, self.deadline_s)
            while (
                begin_s := elapsed_s()
            ) < next_s and wall_clock_offset_s() - shown_s < CLOCK_JUMP_S:
                await asyncio.sleep(min(next_s - begin_s, MAX_SLEEP_S))
            if self.why or (self._ends_in_doubt and self.over):
                break
            left_s = self.deadline_s - begin_s
            try:
                await with_timeout(renew(), left_s if left_s > 0 else self.ttl_s)
            except Lost as error:
                self.why = self.why or str(error)
                break
            except (Unreachable, TimeoutError):
                self.problem, pause_s = "", RETRY_S
            except Exception as error:  # noqa: BLE001 - every holder is notified in any case
                self.problem, pause_s = f"{type(error).__name__}: {error}", RETRY_S
            else:
                self.problem = ""
                self.deadline_s = begin_s + self.ttl_s
                pause_s = begin_s + self.ttl_s / 3 - elapsed_s()
        self.end(self.why)
