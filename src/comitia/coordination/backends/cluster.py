"""Sessions that a Comitia cluster keeps: see `comitia.machines.locks` for the commands.

Any member accepts any command, and each command may be repeated.  So the client sends an unanswered
command to the next member, for as long as the session's time to live.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import secrets
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Protocol, cast

from comitia.coordination.backends.interface import Claim, Holder, LockBackend, Place
from comitia.coordination.backends.redis_client import ErrorReply, NoAnswer, RedisConnectionPool
from comitia.coordination.endpoints import Endpoint
from comitia.coordination.errors import CoordinationError, Lost, Unreachable, Unsupported
from comitia.coordination.lease import Lease, SingleFlight, elapsed_s
from comitia.wire.redis.outcomes import outcome_of

LONG_POLL_S = 2
"""How long a member is asked to wait for news before the client asks again."""
RETRY_S = 0.05
"""The pause after all members were asked without success."""


class MemberClient(Protocol):
    """A member that answers commands."""

    async def call(self, name: str, *args: str | int) -> Any:
        """Return the reply to a command.  Raises NoAnswer, Refused."""

    async def close(self) -> None:
        """Disconnect."""


class ClusterSession:
    """One session of the cluster."""

    def __init__(self, lease: Lease) -> None:
        self.name = secrets.token_hex(8)
        self.lease = lease
        self.renewal = 0
        """The number of the last renewal, as the cluster counts them."""
        self.requests = 0
        self.waiting: dict[int, asyncio.Future[int]] = {}
        self.numbers: dict[int, int] = {}
        """The numbers of all claims, as the cluster reported them last."""
        self.astray: set[int] = set()
        """Requests made more than once: a member may still execute one of the copies later."""
        self.refused: set[int] = set()
        """Requests that were refused for good: the cluster need not remember their drops."""
        self.listens = False

    def next(self) -> int:
        """Return the number of a new request."""
        self.requests += 1
        return self.requests

    def check(self) -> None:
        """Raise Lost if the session has ended; a doubt does not matter to a program that waits."""
        if self.lease.why:
            self.lease.check("the session")

    def fail(self) -> None:
        """The session has ended: notify everyone who waits."""
        for waiter in self.waiting.values():
            if not waiter.done():
                why = f"the session ended while this was waiting: {self.lease.why}"
                waiter.set_exception(Lost(why))


class ClusterBackend(LockBackend):
    """A Comitia cluster, by the Redis ports of its members or from within one."""

    name = "a Comitia cluster"

    def __init__(self, reach: Callable[[float], Sequence[MemberClient]], ttl_s: float, title: str):
        """`reach` returns the members, each with the longest time that its answer may take."""
        self._ttl_s, self._title = ttl_s, title
        patience_s = max(0.25, min(ttl_s / 5, 3.0))
        self._members, self._listened = reach(patience_s), reach(patience_s + LONG_POLL_S)
        self._at = 0  # the member that answered last
        self._refused_s = 0.0  # when a member last said that the cluster cannot serve
        self._opened: ClusterSession | None = None
        self._opening = SingleFlight(self._begin)
        self._tasks: set[asyncio.Task[None]] = set()

    # -- asking --

    async def _ask(
        self,
        name: str,
        *args: str | int,
        among: Sequence[MemberClient] = (),
        again: Callable[[], object] = lambda: None,
    ) -> Any:
        """Return the reply of any member.  Raises Unreachable, Refused.

        `again` is called before another member is asked, if the last one may still execute the
        command.
        """
        members = among or self._members
        until_s = elapsed_s() + self._ttl_s
        problems: dict[str, str] = {}
        while True:
            for _ in members:
                member = members[self._at % len(members)]
                try:
                    reply = await member.call(f"COORDINATION.{name}", *args)
                except NoAnswer as error:
                    problems[str(member)] = str(error)
                except ErrorReply as error:
                    if outcome_of(str(error)) is None:  # an error is an answer, too
                        raise self._explained(error) from error
                    problems[str(member)], self._refused_s = str(error), elapsed_s()
                else:
                    self.problem = ""
                    return reply
                again()
                self._at += 1
            told = "; ".join(f"{member}: {problem}" for member, problem in problems.items())
            self.problem = f"no member of the cluster could be asked: {told}"
            if elapsed_s() + RETRY_S > until_s:
                raise Unreachable(self.problem)
            await asyncio.sleep(RETRY_S)

    def _explained(self, error: ErrorReply) -> CoordinationError:
        text = str(error)
        if text.startswith("NOSESSION"):
            return Lost("the cluster has ended this session: it was not renewed in time")
        if "keeps no sessions" in text:
            return Unsupported(
                "a PBFT cluster keeps no locks: no member may be believed that a holder is gone"
            )
        if "is not served by" in text or "unknown command" in text.lower():
            return Unsupported(
                "this server keeps no locks: want the Redis port of a Comitia cluster that "
                "replicates a log; for Redis itself say redis://..."
            )
        return CoordinationError(re.sub("^[A-Z]+ ", "", text))

    async def _session(self) -> ClusterSession:
        """Return the session, a new one if there is none or it has ended."""
        if (opened := self._opened) is not None:
            await opened.lease.resolved(self._ttl_s)
            if opened.lease.in_doubt:  # the session's locks may still last
                raise Unreachable(self.problem or "no member of the cluster renews the session")
        return await self._opening.result() if opened is None or opened.lease.over else opened

    async def _begin(self) -> ClusterSession:
        ttl_ms = round(self._ttl_s * 1000)
        while True:
            opened = ClusterSession(Lease(self._ttl_s, elapsed_s(), resumable=True))
            await self._ask("DO", "OPEN", opened.name, ttl_ms, self._title)
            if not opened.lease.over:  # the answer may arrive too late
                break
        self._opened = opened
        self._spawn(self._keep(opened))
        return opened

    async def _keep(self, opened: ClusterSession) -> None:
        async def renew() -> None:
            number = await self._ask("DO", "RENEW", opened.name)
            if number <= opened.renewal:  # that state lacks all later changes
                raise Lost("the cluster was taken back to an earlier state, as by a backup")
            opened.renewal = number

        opened.lease.on_end(opened, opened.fail)
        await opened.lease.keep(renew)
        await self._abandon(opened)

    async def _abandon(self, opened: ClusterSession) -> None:
        """End a session that the program has given up: the cluster keeps it through an outage."""
        # Holders get as long to stop as if the cluster had ended the session by itself.
        await asyncio.sleep(opened.lease.deadline_s + self._ttl_s / 8 - elapsed_s())
        while self._opened is not None:  # until the backend is closed
            try:
                await self._ask("DO", "CLOSE", opened.name)
            except Unreachable:
                continue
            except CoordinationError as error:  # the session's time to live ends it
                self.problem = str(error)
            return

    async def stand_still(self, seconds: float) -> None:
        """Simulate a program that stands still for this long; for tests."""
        opened = self._opened
        if opened is not None and seconds > self._ttl_s:
            opened.lease.end(f"it was not renewed for {seconds:g} s")
            await self._ask("DO", "CLOSE", opened.name)

    def _spawn(self, coroutine: Any) -> None:
        task = asyncio.get_running_loop().create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    # -- waiting for numbers --

    async def _number(self, opened: ClusterSession, request: int, above: int = 0) -> int:
        """Wait until the claim of `request` has a number above the given one."""
        if (number := opened.numbers.get(request, 0)) > above:
            return number  # the number arrived before anybody here waited for it
        opened.check()
        waiter: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        opened.waiting[request] = waiter
        if not opened.listens:
            opened.listens = True
            self._spawn(self._listen(opened))
        try:
            while (number := await waiter) <= above:
                opened.check()  # its end passes over a waiter that is done
                waiter = opened.waiting[request] = asyncio.get_running_loop().create_future()
            return number
        finally:
            del opened.waiting[request]

    async def _listen(self, opened: ClusterSession) -> None:
        """Distribute numbers as long as anybody waits for one."""
        since = 0
        while opened.waiting and not opened.lease.why:
            try:
                rows = await self._ask(
                    "AWAIT", opened.name, since, LONG_POLL_S, among=self._listened
                )
            except Unreachable:
                # A program waits through an outage that members report, but not in silence.
                if elapsed_s() > self._refused_s + self._ttl_s and opened.lease.over:
                    opened.lease.end(opened.lease.why)
                continue
            except CoordinationError as error:
                opened.lease.end(str(error))
                break
            if not rows:
                continue
            numbers = opened.numbers = dict(cast(list[tuple[int, int]], rows))
            since = max([since, *numbers.values()])
            for request, waiter in opened.waiting.items():
                if numbers.get(request) and not waiter.done():
                    waiter.set_result(numbers[request])
        opened.listens = False

    # -- see `LockBackend` --

    async def _claim(
        self, opened: ClusterSession, word: str, request: int, *args: str | int
    ) -> Any:
        """Make a claim, and return its number; `_drop` ends it, whatever the outcome."""
        number = refusal = None
        try:
            number = await self._ask(
                "DO", word, opened.name, request, *args, again=lambda: opened.astray.add(request)
            )
        except Lost as error:
            opened.lease.end(str(error))  # with all its claims; the next claim gets another session
            raise
        except CoordinationError as error:
            refusal = error
        if number is None and request not in opened.astray:
            opened.refused.add(request)
        if refusal is not None:
            raise refusal
        return number

    async def hold(self, claim: Claim, now: bool) -> bool:
        opened = await self._session()
        claim.lease, request = opened.lease, opened.next()
        claim.key = opened, request
        words = (claim.place, claim.size, claim.value)
        number = await self._claim(opened, "HOLD", request, *words, *(["NOW"] if now else []))
        if number is None:
            return False
        claim.taken = not number
        claim.token = number or await self._number(opened, request)
        await opened.lease.resolved(self._ttl_s)  # after an outage, its turn may come first
        return True

    async def drop(self, claim: Claim) -> None:
        opened, request = cast(tuple[ClusterSession, int], claim.key)
        await self._drop(opened, request)

    async def _drop(self, opened: ClusterSession, request: int) -> None:
        """End a claim.  If it was requested more than once, a late copy could begin it anew without
        anybody knowing; this is impossible once the cluster has said that there is nothing to drop.
        """
        if request in opened.refused:
            opened.refused.remove(request)
            return
        with contextlib.suppress(Lost):  # and all its claims with it
            while await self._ask("DO", "DROP", opened.name, request):
                if request not in opened.astray:
                    break
        opened.astray.discard(request)

    async def holders(self, place: str) -> list[Holder]:
        rows = cast(list[tuple[int, bytes, bytes]], await self._ask("ASK", "AT", place))
        return [Holder(token, _text(value)) for token, value, _ in rows]

    async def changed(self, place: str, seen: Sequence[Holder] | None) -> list[Holder]:
        opened = await self._session()
        request = opened.next()
        try:
            number = await self._claim(opened, "WATCH", request, place)
            while (found := await self.holders(place)) == seen:
                number = await self._number(opened, request, above=number)
            return found
        finally:
            self._spawn(self._forget(opened, request))

    async def meet(self, name: str, parties: int) -> None:
        opened = await self._session()
        request = opened.next()
        try:
            if not await self._claim(opened, "MEET", request, f"barrier:{name}", parties):
                await self._number(opened, request)
        finally:
            self._spawn(self._forget(opened, request))

    async def _forget(self, opened: ClusterSession, request: int) -> None:
        while not opened.lease.why:
            try:
                await self._drop(opened, request)
            except Unreachable:
                await asyncio.sleep(RETRY_S)
            else:
                break

    async def count(self, name: str, by: int) -> int:
        return cast(int, await self._ask("DO", "COUNT", f"counter:{name}", by))

    async def places(self) -> list[Place]:
        found = []
        for place, _, waiting, holders in await self._ask("ASK", "PLACES"):
            kind, _, name = _text(place).partition(":")
            told = [(token, _text(value), _text(title)) for token, value, title in holders]
            found.append(Place(kind, name, told, waiting))
        return found

    async def close(self) -> None:
        opened, self._opened = self._opened, None
        try:
            if opened is not None and not opened.lease.over:
                opened.lease.end("the session was closed")
                await self._ask("DO", "CLOSE", opened.name)
        finally:
            for master in (*self._members, *self._listened):
                await master.close()

    def will(self) -> Callable[[], object] | None:
        servers = [each.server for each in self._members if isinstance(each, RedisConnectionPool)]
        if self._opened is None or not servers:
            return None
        return partial(_end, servers, self._opened.name)


def _end(servers: Sequence[Endpoint], name: str) -> None:
    async def end() -> None:
        with contextlib.suppress(CoordinationError):
            cluster = ClusterBackend(
                lambda patience_s: [RedisConnectionPool(at, patience_s) for at in servers], 1, ""
            )
            await cluster._ask("DO", "CLOSE", name)

    asyncio.run(end())


def _text(data: bytes) -> str:
    return data.decode(errors="replace")
