"""Locks that a program holds: `with session.lock("x") as held:`, or from `acquire()` to
`release()`.

Threads and tasks hold locks here; the session's loop asks the servers for them, see `runtime.py`.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
import threading
import time
from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import Any, Literal, NamedTuple, NoReturn, TypeVar

from comitia.coordination.backends.interface import Claim, PlaceKind
from comitia.coordination.errors import CoordinationError, Lost, NotAcquired, Unreachable
from comitia.coordination.lease import Lease, cancel_and_wait, elapsed_s, with_timeout
from comitia.coordination.runtime import SessionRuntime
from comitia.coordination.shutdown import install_signal_handlers
from comitia.coordination.sync_async import DualMethod, forbid_in_event_loop

R = TypeVar("R")

OnLost = Callable[[], object] | Literal["exit"] | None
"""The reaction to a loss inside the block: see `Session.lock`."""
EXIT = 75
"""The exit code of a process that was to end when it lost a lock."""
RETRY_S = 0.1
"""The pause before a failed attempt is repeated."""
CLEANUP_TIMEOUT_S = 1.0
"""How much longer than requested a program waits, so that its old claim blocks no new one."""


class LockOptions(NamedTuple):
    """The place that a program wants to hold, and the conditions."""

    kind: PlaceKind
    name: str
    size: int
    """How many programs may hold the place at a time; 0 for any number."""
    value: str
    wait_s: float | None
    on_lost: OnLost

    @property
    def comes_back(self) -> bool:
        """Return whether it is taken again after a loss: a registry's entry guards nothing."""
        return self.kind == "member" and self.on_lost is None


def validate_wait(wait: float | None) -> float | None:
    """Return how long to wait.  Raises ValueError for an invalid time."""
    if wait is not None and not wait >= 0:
        raise ValueError(
            f"wait={wait:g}: want a number of seconds, 0 for not at all, or None for as long as it "
            "takes"
        )
    return None if wait == float("inf") else wait


class HeldLock:
    """The value that a block receives: it shows whether the lock is still held."""

    def __init__(self, block: DistributedLock, claim: Claim, task: object) -> None:
        """The running `task` begins to wait for the lock, or this thread if `task` is None."""
        self._block, self._claim = block, claim
        self._who = threading.get_ident(), task
        self._process = os.getpid()
        self._lease: Lease | None = None
        self._inside = self._cancelled = False
        self.token = 0
        """Higher than the token of every earlier holder: see docs/locks.md."""
        self._returning: asyncio.Future[None] | None = None

    @property
    def forked(self) -> bool:
        """Return whether this is the copy in a child process, while the parent holds the lock."""
        return self._process != os.getpid()

    @property
    def lost(self) -> bool:
        """Return whether another program may already hold the lock."""
        return self.forked or not self._inside or self._lease is None or self._lease.over

    def check(self) -> None:
        """Raise Lost if another program may hold the lock by now; this asks no server."""
        if self.forked:
            raise Lost(f"{self._claim} is held by the process that this one was forked from")
        if not self._inside or self._lease is None:
            raise Lost(f"{self._claim} was given back")
        self._lease.check(str(self._claim))

    def _release(self) -> None:
        """Give the lock back.  Raises Lost if it was lost before."""
        self.__exit__(None, None, None)

    async def _release_aio(self) -> None:
        await self._block._leave_aio(self, None)

    release = DualMethod(_release, _release_aio)

    def __enter__(self) -> HeldLock:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        try:
            self._block._leave(self, error)
        except BaseException:
            self._block._abandon(self)
            raise

    async def __aenter__(self) -> HeldLock:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._block._leave_aio(self, error)

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            f"{self._claim} is held by this process alone: pass on its token, held.token, which "
            "whatever the lock guards can check"
        )

    def __repr__(self) -> str:
        doubt = self._inside and self._lease is not None and self._lease.in_doubt
        state = ", in doubt" if doubt else ", lost" if self.lost else ""
        return f"<{self._claim}, token {self.token}{state}>"

    def _take(self, claim: Claim) -> None:
        self._claim, self._lease, self.token = claim, claim.lease, claim.token
        self._inside = True

    def _cancel(self, task: asyncio.Task[Any] | None) -> None:
        """The lock is lost: end the block, in the loop of the `task` that runs it."""
        if self._inside and task is not None:
            self._cancelled = True
            task.cancel()

    def _stands_still(self, thread: int, task: object) -> bool:
        """Return whether the waiting `task`, or else the waiting `thread`, is its holder."""
        mine, own = self._who
        return mine == thread and not self.forked and (task is None or own in (None, task))


class DistributedLock:
    """Holds a lock while it is entered.  Threads and tasks may share a block, and wait in turn."""

    def __init__(self, runtime: SessionRuntime, wish: LockOptions, again: tuple[Any, ...]) -> None:
        """`again` makes an equal block in another process."""
        self._runtime, self._wish, self._again = runtime, wish, again

    # -- blocks --

    def __enter__(self) -> HeldLock:
        forbid_in_event_loop("`async with`")
        return self._enter(self._wish.wait_s)

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        held = None
        try:
            held = self._mine(None)
            self._leave(held, error)
        except BaseException:
            self._abandon(held or self._mine(None))
            raise

    async def __aenter__(self) -> HeldLock:
        return await self._enter_aio(self._wish.wait_s, cancels=True)

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._leave_aio(self._mine(asyncio.current_task()), error)

    # -- without a block --

    def _acquire(self, wait: float | None = None) -> HeldLock:
        """Hold the lock until `release`, which may be called elsewhere.

        The call waits for `wait` seconds, or as long as the block would, and raises NotAcquired
        rather than return without the lock.  A loss cancels no task: see `held.check`, `on_lost`.
        """
        forbid_in_event_loop("`await ....acquire.aio()`")
        return self._enter(self._wish.wait_s if wait is None else validate_wait(wait))

    async def _acquire_aio(self, wait: float | None = None) -> HeldLock:
        wait_s = self._wish.wait_s if wait is None else validate_wait(wait)
        return await self._enter_aio(wait_s, cancels=False)

    acquire = DualMethod(_acquire, _acquire_aio)

    def _release(self) -> None:
        """Give back the lock that this object has acquired, here or elsewhere in this process.

        Raises Lost if the lock was lost before, RuntimeError if it is not held.
        """
        self._mine(None).__exit__(None, None, None)

    async def _release_aio(self) -> None:
        await self._leave_aio(self._mine(asyncio.current_task()), None)

    release = DualMethod(_release, _release_aio)

    @property
    def run(self) -> LockRunner:
        """Do some work while the lock is held, again after each loss; `run.aio` for asyncio."""
        return LockRunner(self)

    def __reduce__(self) -> tuple[Any, ...]:
        return self._again

    def __repr__(self) -> str:
        return f"<{self._claim()}>"

    # -- threads --

    def _enter(self, wait_s: float | None) -> HeldLock:
        held = self._begin(None)
        try:  # a signal handler may raise at any point of this block
            self._runtime.wait(self._hold(held._claim, wait_s))
            return self._entered(held, lambda: self._lost(held))
        except BaseException:
            self._abandon(held)
            raise

    def _leave(self, held: HeldLock, error: BaseException | None) -> None:
        lost = self._left(held)
        if held.forked:
            return  # the parent is still in its block
        if not self._runtime.closed:  # else it was given back, as by a signal handler
            self._runtime.wait(self._let_go_of(held))
        if lost is not None and error is None:
            raise lost

    # -- asyncio --

    async def _enter_aio(self, wait_s: float | None, cancels: bool) -> HeldLock:
        held = self._begin(asyncio.current_task())
        try:
            hold = self._hold(held._claim, wait_s)
            await asyncio.wrap_future(self._runtime.run(hold))
        except BaseException:
            self._abandon(held)
            raise
        if self._wish.on_lost is not None or self._wish.comes_back or not cancels:
            return self._entered(held, lambda: self._lost(held))
        loop, task = asyncio.get_running_loop(), asyncio.current_task()
        return self._entered(held, lambda: loop.call_soon_threadsafe(held._cancel, task), True)

    async def _leave_aio(self, held: HeldLock, error: BaseException | None) -> None:
        lost, task = self._left(held), asyncio.current_task()
        if held.forked:
            return
        if held._cancelled and task is not None:
            others = task.uncancel()
            if isinstance(error, asyncio.CancelledError) and not others:
                error = None  # it was cancelled only because of the loss
        if not self._runtime.closed:
            released = self._runtime.run(self._let_go_of(held))
            await asyncio.shield(asyncio.wrap_future(released))  # released even if nobody waits
        if lost is not None and error is None:
            raise lost

    # -- both --

    def _claim(self) -> Claim:
        return Claim(self._wish.kind, self._wish.name, self._wish.size, self._wish.value)

    def _begin(self, task: object) -> HeldLock:
        """Raise RuntimeError if this thread or task would wait for itself."""
        install_signal_handlers()
        held = HeldLock(self, self._claim(), task)
        place, size = held._claim.place, held._claim.size
        all_held = [each for each in list(self._runtime.held) if each._claim.place == place]
        if size and sum(each._stands_still(*held._who) for each in all_held) >= size:
            raise RuntimeError(
                f"{held._claim} is not reentrant: this caller holds it already, and "
                "would wait for itself"
            )
        return held

    def _entered(
        self, held: HeldLock, tell: Callable[[], object], cancels: bool = False
    ) -> HeldLock:
        """From this moment, call `tell` if the lock is lost."""
        held._take(held._claim)
        self._runtime.held[held] = held._who[0]
        urgent = cancels or self._wish.on_lost is not None
        self._runtime.home.loop.call_soon_threadsafe(self._tell, held, tell, urgent)
        return held

    def _tell(self, held: HeldLock, tell: Callable[[], object], urgent: bool = False) -> None:
        assert held._lease is not None
        held._lease.on_end(held._claim, lambda: _notify(tell), urgent)

    def _mine(self, task: object) -> HeldLock:
        """Return the lock that `task`, or this thread, has acquired, or else another caller's."""
        here: list[HeldLock] = [each for each in list(self._runtime.held) if each._block is self]
        if not here:
            raise RuntimeError(
                f"{self._claim()} is not held by this object: keep what session.{self._wish.kind}"
                "(...) returned, and call release() of that"
            )
        who = threading.get_ident(), task
        return ([each for each in here if each._who == who] or here)[-1]

    def _left(self, held: HeldLock) -> Lost | None:
        """Return the exception to raise if the lock was lost, and not given back before."""
        lost = None
        if held._inside and not self._wish.comes_back:
            try:
                held.check()
            except Lost as error:
                lost = error
        held._inside = False
        self._runtime.held.pop(held, None)
        return lost

    def _abandon(self, held: HeldLock) -> None:
        """Leave the block, whatever the state of `held`, without waiting."""
        held._inside = False
        self._runtime.held.pop(held, None)
        with contextlib.suppress(RuntimeError):  # a closed session holds nothing
            self._runtime.run(self._let_go_of(held))

    # -- in the session's loop --

    async def _hold(self, claim: Claim, wait_s: float | None) -> None:
        """Return once `claim` is held.  Raises NotAcquired, Lost, Unreachable."""
        until_s = None if not wait_s else elapsed_s() + wait_s
        while True:
            if not claim.wanted:
                raise asyncio.CancelledError
            backend = self._runtime.backend
            holding = claim.holding = asyncio.ensure_future(backend.hold(claim, wait_s == 0))
            left_s = None if until_s is None else max(0.0, until_s - elapsed_s())
            await asyncio.wait([holding], timeout=left_s)
            if not holding.done():
                silent = "others hold it" if claim.taken else "the servers did not answer"
                why = backend.problem or silent
                # A slow release continues in the background, and an ended session needs none.
                with contextlib.suppress(Lost, TimeoutError):
                    await with_timeout(self._let_go(claim), CLEANUP_TIMEOUT_S)
                raise NotAcquired(f"{claim} was not acquired within {wait_s:g} s: {why}")
            try:
                held = holding.result()
            except Lost:
                # The servers have ended the session in which this program waited.  It has lost no
                # lock, only its place in the queue, and goes on waiting in a new session.
                if self._runtime.closed:
                    raise
                with contextlib.suppress(Lost, TimeoutError):
                    await with_timeout(self._give_back(claim), CLEANUP_TIMEOUT_S)
                await asyncio.sleep(RETRY_S)
            else:
                break
        if not held:
            raise NotAcquired(f"{claim} is held by another")
        assert claim.lease is not None and claim.token
        claim.lease.check(str(claim))  # the answer may have taken longer than the lease lasts

    async def _let_go_of(self, held: HeldLock) -> None:
        if held._returning is not None:
            await cancel_and_wait(held._returning)
        await self._let_go(held._claim)

    async def _let_go(self, claim: Claim) -> None:
        """Make sure that `claim` is not held, and never will be, whatever its state."""
        claim.wanted = False
        if claim.holding is not None:
            await cancel_and_wait(claim.holding)
        await self._give_back(claim)

    async def _give_back(self, claim: Claim) -> None:
        """Drop `claim` from the session in which it was made, if that has not ended."""
        if claim.lease is not None:
            claim.lease.forget(claim)
        while claim.lease is not None and not claim.lease.over:
            try:
                await self._runtime.backend.drop(claim)
            except Unreachable:
                await asyncio.sleep(RETRY_S)
            else:
                # A claim may be dropped twice, and servers remember drops of unknown claims.
                claim.lease = None

    def _lost(self, held: HeldLock) -> None:
        """The lock is lost; this method must not wait."""
        on_lost = self._wish.on_lost
        if on_lost == "exit":
            if self._runtime.ending:
                return
            sys.stderr.write(f"{held._claim} is lost: this process ends\n")
            sys.stderr.flush()
            os._exit(EXIT)
        elif on_lost is not None:
            threading.Thread(target=on_lost, name="comitia lost", daemon=True).start()
        elif self._wish.comes_back and held._inside:
            held._returning = asyncio.ensure_future(self._come_back(held))

    async def _come_back(self, held: HeldLock) -> None:
        """Take a lost lock again, with a new token, unless the block or the session ends."""
        while not self._runtime.closed:
            claim = held._claim = self._claim()
            try:
                await self._hold(claim, None)
            except CoordinationError:
                await self._let_go(claim)
                await asyncio.sleep(RETRY_S)
            else:
                held._take(claim)
                self._tell(held, lambda: self._lost(held))
                break


def _notify(tell: Callable[[], object]) -> None:
    with contextlib.suppress(RuntimeError):  # the loop to be notified was closed
        tell()


class LockRunner:
    """Work that starts anew in each term of office: see `DistributedLock.run`."""

    def __init__(self, block: DistributedLock) -> None:
        self._block = block

    def __call__(self, work: Callable[[HeldLock], R]) -> R:
        """Return the result of `work(held)`; after a loss, take the lock again and call `work`
        again.

        So leadership returns automatically, with a new token, and never before the work of the last
        term has ended.  A thread cannot be stopped: `work` must return when it finds `held.lost`,
        or let `held.check()` raise Lost.  A block with `wait` gives up after that time in each
        attempt.
        """
        begun = False
        while True:
            try:
                with self._block as held:
                    begun = True
                    return work(held)
            except (Lost, Unreachable) as error:
                self._go_on(error, begun)
            time.sleep(RETRY_S)

    async def aio(self, work: Callable[[HeldLock], Awaitable[R]]) -> R:
        """Do the same for a coroutine function, which a loss cancels."""
        begun = False
        while True:
            try:
                async with self._block as held:
                    begun = True
                    return await work(held)
            except (Lost, Unreachable) as error:
                self._go_on(error, begun)
            await asyncio.sleep(RETRY_S)

    def _go_on(self, error: CoordinationError, begun: bool) -> None:
        if self._block._runtime.closed or not (begun or isinstance(error, Lost)):
            raise error
