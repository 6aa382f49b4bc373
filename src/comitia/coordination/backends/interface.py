"""The interface between a session and the servers that keep its locks."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Literal, NamedTuple

from comitia.coordination.errors import Unsupported
from comitia.coordination.lease import Lease

POLL_S = 0.25
"""How often a session polls a backend that reports no changes."""

PlaceKind = Literal["lock", "leader", "semaphore", "member"]


class Holder(NamedTuple):
    """A program that holds a place."""

    token: int
    """The holder's fencing token."""
    value: str
    """Information for other programs, such as an address."""


class Place(NamedTuple):
    """A name that programs hold or wait for."""

    kind: str
    name: str
    holders: list[tuple[int, str, str]]
    """Token, value and program of each holder."""
    waiting: int


class Claim:
    """One wish to hold a place, from before it is sent until after it is dropped."""

    def __init__(self, kind: PlaceKind, name: str, size: int = 1, value: str = "") -> None:
        self.kind, self.name = kind, name
        self.size = size
        """How many programs may hold the place at a time; 0 for any number."""
        self.value = value
        self.token = 0
        """Set by the backend once the claim is held."""
        self.lease: Lease | None = None
        """Set by the backend before there may be anything to drop."""
        self.taken = False
        """Set by the backend once the servers have said that others hold the place."""
        self.key: object = None
        """The backend's own data."""
        self.wanted = True
        self.holding: asyncio.Future[bool] | None = None
        """The task that waits until the claim is held."""

    @property
    def place(self) -> str:
        """Return the name that the servers use for the place: each kind has names of its own."""
        return f"{self.kind}:{self.name}"

    def __str__(self) -> str:
        return f"{self.kind} {self.name!r}"


class LockBackend:
    """All calls are made in the session's loop.  By default, a method refuses the call."""

    name = "this backend"
    problem = ""
    """The reason why the servers do not answer at present, if they do not."""

    async def hold(self, claim: Claim, now: bool) -> bool:
        """Wait until `claim` is held, or with `now` return False if others hold it.

        Raises Lost when the session ended meanwhile: the program then waits in a new one.  Raises
        Unreachable when the servers do not answer.  When the call is cancelled or raises, the
        session calls `drop`.
        """
        raise NotImplementedError

    async def drop(self, claim: Claim) -> None:
        """Give `claim` back, even if it is not held yet, or the servers never heard of it.

        Raises Unreachable: then the session calls it again.
        """
        raise NotImplementedError

    async def holders(self, place: str) -> list[Holder]:
        """Return the holders of `place`, in the order in which they came."""
        raise self._cannot("tell who holds what")

    async def changed(self, place: str, seen: Sequence[Holder] | None) -> list[Holder]:
        """Wait until the holders of `place` differ from `seen`, and return them."""
        while (found := await self.holders(place)) == seen:
            await asyncio.sleep(POLL_S)
        return found

    async def meet(self, name: str, parties: int) -> None:
        """Wait until as many programs as required have come to barrier `name`."""
        raise self._cannot("keep barriers")

    async def count(self, name: str, by: int) -> int:
        """Add `by` to a counter and return it."""
        raise self._cannot("keep counters")

    async def places(self) -> list[Place]:
        """Return all places that programs hold or wait for."""
        raise self._cannot("list what is held")

    async def close(self) -> None:
        """Give everything back, and disconnect."""

    def will(self) -> Callable[[], object] | None:
        """Return an object that gives everything back in another process, after the end of this
        one.

        The object is pickled.  None if only this process can do it.
        """
        return None

    def _cannot(self, what: str) -> Unsupported:
        return Unsupported(f"{self.name} cannot {what}: use a Comitia cluster, comitia://...")
