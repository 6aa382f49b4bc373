"""Locks on servers that keep entries in the order in which they came: ZooKeeper and etcd.

A program that wants a lock adds an entry that ends with its session; the programs with the first
entries hold the lock.  The clients of these servers block, so each call runs in a thread.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Callable, Sequence
from typing import NamedTuple, Protocol, TypeVar, cast

from comitia.coordination.backends.interface import Claim, Holder, LockBackend
from comitia.coordination.errors import Lost, Unreachable
from comitia.coordination.lease import Lease, SingleFlight, elapsed_s, wait_done
from comitia.system.io_thread import IOThread

R = TypeVar("R")

POLL_S = 0.1
"""The first pause between two checks whose turn it is; each pause is longer than the one before."""
BACKOFF_FACTOR = 1.5
MAX_IN_FLIGHT = 16
"""At most this many requests may be under way at a time, besides renewals."""


class QueueEntry(NamedTuple):
    """The entry of a program that holds a place or waits for it."""

    name: str
    token: int
    value: str


class QueueSession(Protocol):
    """One session with the servers.  All calls block, and raise Unreachable or Lost."""

    ttl_s: float
    """The servers end the session after at least this time without a renewal."""
    longest_pause_s: float
    """The longest pause between two checks of a waiting program."""

    def renew(self) -> None:
        """Renew the session: return once a quorum has confirmed it.

        The answer of a single server proves little: it may have been replaced without knowing it.
        """

    def add(self, place: str, name: str, value: str) -> None:
        """Add an entry called `name` at the end of `place`, unless it is there."""

    def turn(self, place: str, name: str, size: int, tell: Callable[..., object]) -> int:
        """Return the token of the entry called `name` if it is among the first `size`, or else 0.

        Otherwise `tell` is called, from any thread, when another check is worthwhile; not every
        server supports this.  The cost does not depend on the number of waiting programs.  Raises
        Lost if the entry is gone.
        """

    def entries(self, place: str) -> Sequence[QueueEntry]:
        """Return the entries of `place`, the oldest first."""

    def remove(self, place: str, name: str) -> None:
        """Remove the entry called `name`, if there is one."""

    def end(self) -> None:
        """End the session, and its entries with it."""

    def will(self) -> Callable[[], object]:
        """Return an object that ends the session in another process, after the end of this one."""


class LeasedSession:
    """A line, and the time for which it can be relied on."""

    def __init__(self, line: QueueSession, lease: Lease) -> None:
        self.line, self.lease = line, lease


class ThreadPool:
    """Threads for blocking calls.  Those of asyncio accept no work once the main thread has ended,
    though other threads may continue under their locks.
    """

    def __init__(self) -> None:
        self._idle: list[IOThread] = []
        self._places = asyncio.Semaphore(MAX_IN_FLIGHT)

    async def call(self, work: Callable[[], R]) -> R:
        """Return the result of `work`; if this is cancelled, the work continues by itself."""
        async with self._places:
            return await self.call_at_once(work)

    async def call_at_once(self, work: Callable[[], R]) -> R:
        """Do the same, however many other calls are under way."""
        loop, ended = asyncio.get_running_loop(), asyncio.Event()
        beside = self._idle.pop() if self._idle else IOThread("comitia servers")

        def over() -> None:
            if not ended.is_set():
                ended.set()
                self._idle.append(beside)

        def tell() -> None:
            with contextlib.suppress(RuntimeError):  # the session was closed
                loop.call_soon_threadsafe(over)

        piece = beside.submit(work)
        piece.then(tell)
        await ended.wait()
        return piece.result()


class ClaimState:
    """The entry of a claim."""

    def __init__(self, opened: LeasedSession) -> None:
        self.opened, self.name = opened, secrets.token_hex(12)
        self.call: asyncio.Future[None] | None = None
        """The call under way for this entry, in a thread that nobody can stop."""


class QueueBackend(LockBackend):
    """Keeps one session at a time, and opens a new one when it has ended."""

    def __init__(self, name: str, connect: Callable[[], QueueSession], ttl_s: float) -> None:
        self.name, self._connect, self._ttl_s = name, connect, ttl_s
        self._opened: LeasedSession | None = None
        self._opening = SingleFlight(self._begin)
        self._tasks: set[asyncio.Future[None]] = set()
        self._threads = ThreadPool()

    async def _session(self) -> LeasedSession:
        opened = self._opened
        return await self._opening.result() if opened is None or opened.lease.over else opened

    async def _begin(self) -> LeasedSession:
        opened = self._opened = await self._retry(self._open)
        self._spawn(self._keep(opened))
        return opened

    def _open(self) -> LeasedSession:
        line, begin_s = self._connect(), elapsed_s()
        try:
            line.renew()
        except (Unreachable, Lost):
            line.end()
            raise
        return LeasedSession(line, Lease(min(self._ttl_s, line.ttl_s), begin_s, resumable=True))

    async def _keep(self, opened: LeasedSession) -> None:
        await opened.lease.keep(lambda: self._threads.call_at_once(opened.line.renew))
        await _end_session(opened.line)

    def _spawn(self, coroutine: object) -> None:
        task = asyncio.ensure_future(cast("asyncio.Future[None]", coroutine))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _retry(self, call: Callable[[], R]) -> R:
        """Return the result of `call`, run in a thread; repeat it as long as a session lasts."""
        until_s = elapsed_s() + self._ttl_s
        while True:
            try:
                found = await self._threads.call(call)
            except Unreachable as error:
                self.problem = str(error)
                if elapsed_s() > until_s:
                    raise
                await asyncio.sleep(POLL_S)
            else:
                self.problem = ""
                return found

    async def hold(self, claim: Claim, now: bool) -> bool:
        opened = await self._session()
        line, place = opened.line, claim.place
        mine = ClaimState(opened)
        claim.lease, claim.key = opened.lease, mine
        mine.call = asyncio.ensure_future(
            self._retry(lambda: line.add(place, mine.name, claim.value))
        )
        # If this is cancelled, nobody else collects the result.
        mine.call.add_done_callback(lambda call: call.cancelled() or call.exception())
        await asyncio.shield(mine.call)
        loop, news, pause_s = asyncio.get_running_loop(), asyncio.Event(), POLL_S

        def tell(*event: object) -> None:
            with contextlib.suppress(RuntimeError):  # the session was closed
                loop.call_soon_threadsafe(news.set)

        while True:
            news.clear()
            token = await self._retry(lambda: line.turn(place, mine.name, claim.size, tell))
            opened.lease.check("the session")
            if token:
                claim.token = token
                return True
            claim.taken = True
            if now:
                await self._retry(lambda: line.remove(place, mine.name))
                claim.lease = None  # there is nothing to drop
                return False
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await news.wait()
            pause_s = min(BACKOFF_FACTOR * pause_s, line.longest_pause_s)

    async def drop(self, claim: Claim) -> None:
        mine = claim.key
        assert isinstance(mine, ClaimState)
        if mine.call is not None:
            await wait_done(mine.call)  # otherwise the request might arrive after the end
        line = mine.opened.line
        await self._threads.call(lambda: line.remove(claim.place, mine.name))

    async def holders(self, place: str) -> list[Holder]:
        opened = await self._session()
        entries = await self._retry(lambda: opened.line.entries(place))
        if not place.startswith("member:"):
            entries = entries[:1]
        return [Holder(entry.token, entry.value) for entry in entries]

    async def close(self) -> None:
        opened, self._opened = self._opened, None
        if opened is not None and not opened.lease.over:
            opened.lease.end("the session was closed")
            await _end_session(opened.line)

    def will(self) -> Callable[[], object] | None:
        return None if self._opened is None else self._opened.line.will()


async def _end_session(line: QueueSession) -> None:
    """End `line` in a separate thread: when a program ends, those of asyncio are gone."""
    await IOThread("session end").run_async(line.end)
