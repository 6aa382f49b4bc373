"""The object that `comitia.connect` returns."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from concurrent.futures import Future
from typing import Any, NoReturn, TypeVar

from comitia.coordination.backends.interface import Holder, LockBackend, Place, PlaceKind
from comitia.coordination.errors import NotAcquired
from comitia.coordination.lease import with_timeout
from comitia.coordination.locks import DistributedLock, LockOptions, OnLost, validate_wait
from comitia.coordination.runtime import SessionRuntime
from comitia.coordination.shutdown import install_signal_handlers
from comitia.coordination.sync_async import DualMethod, dual_method, forbid_in_event_loop

R = TypeVar("R")


class LockSession:
    """A program's locks, and everything else that it shares with other programs.

    A session connects when it is first used, continues with new servers and after a fork, and gives
    everything back when it is closed or the program ends.  It can be sent to another process, which
    then has a session of its own.
    """

    def __init__(
        self, make: Callable[[], LockBackend], again: Callable[[], LockSession] | None = None
    ) -> None:
        """`make` returns a backend that has not connected yet, `again` an equal session."""
        self._runtime = SessionRuntime(make)
        self._again = again
        install_signal_handlers()

    @property
    def closed(self) -> bool:
        """Whether everything was given back for good."""
        return self._runtime.closed

    # -- locks and related tools --

    def lock(
        self, name: str, *, wait: float | None = None, value: str = "", on_lost: OnLost = None
    ) -> DistributedLock:
        """Hold lock `name` in a `with` or `async with` block, or between acquire and release.

        The block waits for `wait` seconds, 0 for not at all, None for as long as necessary, and
        raises NotAcquired instead of running without the lock.  If the lock is lost meanwhile,
        `async with` cancels the block and raises Lost.  Threads cannot be cancelled: `on_lost` is
        called from another thread, or with "exit" the process ends; `held.check()` and the end of
        the block raise Lost.
        """
        return self._block("lock", name, 1, value, wait, on_lost)

    def lead(
        self, name: str, value: str = "", *, wait: float | None = None, on_lost: OnLost = None
    ) -> DistributedLock:
        """Be the only leader of `name` in a block; `value` tells others who leads.

        `session.lead(name).run(work)` leads again automatically after a loss.
        """
        return self._block("leader", name, 1, value, wait, on_lost)

    @dual_method
    async def leader(self, name: str) -> Holder | None:
        """Return the leader of `name`, or None."""
        found = await self._runtime.backend.holders(f"leader:{name}")
        return found[0] if found else None

    def semaphore(
        self,
        name: str,
        places: int,
        *,
        wait: float | None = None,
        value: str = "",
        on_lost: OnLost = None,
    ) -> DistributedLock:
        """Be one of at most `places` holders in a block; `places` must be equal in all programs."""
        if places < 1:
            raise ValueError(f"a semaphore has 1 place or more, not {places}")
        return self._block("semaphore", name, places, value, wait, on_lost)

    def _barrier(self, name: str, parties: int, wait: float | None = None) -> None:
        """Wait until `parties` have come to barrier `name`; raises NotAcquired after `wait` s."""
        forbid_in_event_loop("`await session.barrier.aio(...)`")
        self._wait(self._meet(name, parties, wait))

    async def _barrier_aio(self, name: str, parties: int, wait: float | None = None) -> None:
        await asyncio.wrap_future(self._run(self._meet(name, parties, wait)))

    barrier = DualMethod(_barrier, _barrier_aio)

    async def _meet(self, name: str, parties: int, wait: float | None) -> None:
        if parties < 1:
            raise ValueError(f"a barrier is for 1 party or more, not {parties}")
        wait = validate_wait(wait)
        try:
            await with_timeout(self._runtime.backend.meet(name, parties), wait)
        except TimeoutError as error:
            raise NotAcquired(f"barrier {name!r} did not open within {wait:g} s") from error

    def counter(self, name: str) -> SharedCounter:
        """Return the counter `name`, which all programs share."""
        return SharedCounter(self, name)

    def join(self, group: str, value: str = "", *, on_lost: OnLost = None) -> DistributedLock:
        """Be a member of `group` in a block; `value` tells others how to reach it.

        After a loss the entry returns automatically; with `on_lost`, that function is called
        instead.
        """
        return self._block("member", group, 0, value, None, on_lost)

    @dual_method
    async def members(self, group: str) -> list[str]:
        """Return the values of the members of `group`, the oldest member first."""
        return [holder.value for holder in await self._runtime.backend.holders(f"member:{group}")]

    def watch(self, group: str) -> GroupWatch:
        """Iterate, also with `async for`, over the members of `group`: at once, and at every
        change.

        A slow reader gets the latest state, and not every state in between.
        """
        return GroupWatch(self, group)

    @dual_method
    async def places(self) -> list[Place]:
        """Return all places that any program holds or waits for."""
        return await self._runtime.backend.places()

    def close(self) -> None:
        """Give everything back."""
        self._runtime.close()

    def __enter__(self) -> LockSession:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    async def __aenter__(self) -> LockSession:
        return self

    async def __aexit__(self, *error: object) -> None:
        await asyncio.to_thread(self.close)

    def __reduce__(self) -> tuple[Any, ...]:
        if self._again is None:
            raise TypeError("only what comitia.connect returned can be sent to another process")
        return self._again, ()

    def __getattr__(self, name: str) -> NoReturn:
        known = ", ".join(each for each in dir(type(self)) if not each.startswith("_"))
        raise AttributeError(
            f"a session has no attribute {name!r}; it has {known}", name=name, obj=self
        )

    def _block(
        self, kind: PlaceKind, name: str, size: int, value: str, wait: float | None, on_lost: OnLost
    ) -> DistributedLock:
        if not name:
            raise ValueError(f"a {kind} needs a name")
        wish = LockOptions(kind, name, size, value, validate_wait(wait), on_lost)
        again = LockSession._block, (self, kind, name, size, value, wait, on_lost)
        return DistributedLock(self._runtime, wish, again)

    def _run(self, coroutine: Coroutine[Any, Any, R]) -> Future[R]:
        return self._runtime.run(coroutine)

    def _wait(self, coroutine: Coroutine[Any, Any, R]) -> R:
        return self._runtime.wait(coroutine)


class SharedCounter:
    """A counter whose numbers are never given twice, in any program."""

    def __init__(self, session: LockSession, name: str) -> None:
        self._session, self._name = session, name

    def _run(self, coroutine: Coroutine[Any, Any, R]) -> Future[R]:
        return self._session._run(coroutine)

    def _wait(self, coroutine: Coroutine[Any, Any, R]) -> R:
        return self._session._wait(coroutine)

    @dual_method
    async def next(self, by: int = 1) -> int:
        """Return the next number; failures of servers may leave gaps."""
        if by < 1:
            raise ValueError(f"a counter only grows: by 1 or more, not {by}")
        return await self._session._runtime.backend.count(self._name, by)


class GroupWatch:
    """Iterates over the members of a group as they change: see `LockSession.watch`."""

    def __init__(self, session: LockSession, group: str) -> None:
        self._session, self._place = session, f"member:{group}"
        self._seen: list[Holder] | None = None

    async def _next(self) -> list[str]:
        self._seen = await self._session._runtime.backend.changed(self._place, self._seen)
        return [holder.value for holder in self._seen]

    def __iter__(self) -> Iterator[list[str]]:
        while True:
            forbid_in_event_loop("`async for`")
            yield self._session._wait(self._next())

    async def __aiter__(self) -> AsyncIterator[list[str]]:
        while True:
            yield await asyncio.wrap_future(self._session._run(self._next()))
