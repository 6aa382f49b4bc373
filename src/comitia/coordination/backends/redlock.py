"""Locks on N independent Redis masters: the algorithm of Redis' page "Distributed Locks with
Redis", with a fencing token for each lock, which that page leaves out.

The page's steps, partly in its own words:

1. It gets the current time.
2. It tries to acquire the lock in all the N instances, with the same key name and random value, and
   a time-out that is small against the time the lock is released by itself; here all at once.
3. The lock is acquired if a majority of the instances gave it, and the time that passed is less
   than the lock validity time.
4. The validity time is the initial one minus the time elapsed, and minus a little for clock drift.
5. If it failed to acquire the lock, it will try to unlock all the instances, also those it believes
   it could not lock, and tries again after a random delay.

Only a client that knows the random value releases or extends a lock; it extends the lock on a
majority and within the validity time.

**Tokens** take a second round.  With the lock, each master returns its counter.  The client writes
the highest one of a majority, plus 1, to a majority that still holds the lock: only then is the
number a token.  A master accepts no number twice, and no lower one: a lock may reach it late, after
another client had it.  Counting in the first round (`INCR`) would give two clients one number.
`comitia.protocols.redlock` is this algorithm for the model checker, which finds both mistakes.

**Differs**: masters that may remove keys to make room for others are not counted.  **Left out**:
keeping a lock when a master forgets it, by a restart without `appendfsync always`, or lets it go
too early, by a jump of its clock.  Then two programs hold it, and so they do when one is paused for
longer than the lock lasts: docs/locks.md.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import secrets
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, cast

from comitia.coordination.backends.interface import Claim, Holder, LockBackend
from comitia.coordination.backends.redis_client import ErrorReply, NoAnswer, RedisConnectionPool
from comitia.coordination.endpoints import Endpoint
from comitia.coordination.errors import Lost, Unreachable, Unsupported
from comitia.coordination.lease import Lease, elapsed_s, wait_done

DRIFT, DRIFT_S = 0.01, 0.002
"""Subtracted from the validity time, a part of it and some ms, since clocks run differently."""
RETRY_DELAYS_S = 0.01, 0.1
"""The shortest and the longest pause before another attempt."""

UNLOCK_TIMEOUT_S = 1.0
"""How long each master may take to unlock the locks of a process that is gone."""

LOCK = """
if not redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) then return false end
return redis.call('GET', KEYS[2]) or '0'
"""
TOKEN = """
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
if tonumber(redis.call('GET', KEYS[2]) or '0') >= tonumber(ARGV[2]) then return 0 end
redis.call('SET', KEYS[2], ARGV[2])
return 1
"""
EXTEND = """
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
return redis.call('PEXPIRE', KEYS[1], ARGV[2])
"""
UNLOCK = (
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"
)


class EvictionEnabled(Exception):
    """A master may remove keys with a time to live, as locks have, or any keys."""


class RedlockState:
    """The data that only the holder of a lock knows."""

    def __init__(self, value: str) -> None:
        self.secret = f"{secrets.token_hex(20)} {value}"
        """The random value, and the information that others may have about its owner."""
        self.attempt: asyncio.Task[bool] | None = None
        self.renewing: asyncio.Task[None] | None = None


class RedlockBackend(LockBackend):
    """Independent masters: none of them copies another."""

    name = "Redlock"

    def __init__(self, servers: Sequence[Endpoint], ttl_s: float) -> None:
        if len(servers) < 3:
            raise ValueError(
                f"{len(servers)} Redis master{'s' * (len(servers) > 1)} cannot keep a lock: one "
                "that restarts or fails over forgets it; name 3 or more independent ones, or use "
                "a Comitia cluster, comitia://..."
            )
        self._ttl_s = ttl_s
        self._masters = [RedisConnectionPool(server, max(0.05, ttl_s / 20)) for server in servers]
        self._majority = len(servers) // 2 + 1
        self._held: set[Claim] = set()
        self._keeping: set[RedisConnectionPool] = set()
        """The masters that remove no key to make room for others."""

    async def _call(self, master: RedisConnectionPool, *words: str | int) -> Any:
        """Send a command to one master, unless it might remove locks.  Raises NoAnswer, Refused."""
        if master not in self._keeping:
            with contextlib.suppress(
                ErrorReply
            ):  # some hosting providers do not allow this question
                memory = await master.call("INFO", "memory")
                policy = memory.get("maxmemory_policy", "noeviction")
                if memory.get("maxmemory") and policy != "noeviction":
                    raise EvictionEnabled(
                        f"it removes locks when it is full: maxmemory-policy is {policy}"
                    )
            self._keeping.add(master)
        return await master.call(*words)

    async def _all(self, script: str, claim: Claim, *args: str | int) -> list[Any]:
        """Run `script` for a lock on every master; return the replies of the masters that answer.

        Raises Unreachable if fewer than a majority answer.
        """
        mine = claim.key
        assert isinstance(mine, RedlockState)
        keys = claim.place, f"token:{claim.place}"
        return await self._ask("EVAL", script, 2, *keys, mine.secret, *args)

    async def _ask(self, *words: str | int) -> list[Any]:
        replies = await asyncio.gather(
            *(self._call(master, *words) for master in self._masters), return_exceptions=True
        )
        failed = [reply for reply in replies if isinstance(reply, BaseException)]
        for error in failed:
            if not isinstance(error, NoAnswer | ErrorReply | EvictionEnabled):
                raise error
        forgetful = sum(isinstance(error, EvictionEnabled) for error in failed)
        if len(replies) - forgetful < self._majority:
            raise Unsupported(
                "most of these Redis masters remove locks when they are full: say "
                "`maxmemory-policy noeviction` in their configuration"
            )
        if len(replies) - len(failed) < self._majority:
            told = "; ".join(
                f"{master}: {reply}"
                for master, reply in zip(self._masters, replies, strict=True)
                if isinstance(reply, BaseException)
            )
            raise Unreachable(f"no majority of the Redis masters answers: {told}")
        return [reply for reply in replies if not isinstance(reply, BaseException)]

    async def hold(self, claim: Claim, now: bool) -> bool:
        if claim.size != 1:
            raise self._cannot(f"keep a {claim.kind}")
        until_s = elapsed_s() + self._ttl_s
        while True:
            mine = claim.key = RedlockState(claim.value)
            mine.attempt = asyncio.get_running_loop().create_task(self._attempt(claim))
            try:
                if await asyncio.shield(mine.attempt):
                    break
            except Unreachable as error:
                self.problem = str(error)
                if elapsed_s() > until_s:
                    raise
            else:
                self.problem, until_s = "", elapsed_s() + self._ttl_s
                claim.taken = True
                if now:
                    claim.lease = None  # there is nothing to drop
                    return False
            await asyncio.sleep(random.uniform(*RETRY_DELAYS_S))
        assert claim.lease is not None
        self._held.add(claim)
        claim.lease.on_end(mine, lambda: self._held.discard(claim))
        renewing = claim.lease.keep(lambda: self._extend(claim))
        mine.renewing = asyncio.get_running_loop().create_task(renewing)
        return True

    async def _attempt(self, claim: Claim) -> bool:
        """Take the lock and a token, or leave nothing behind."""
        ttl_ms = round(self._ttl_s * 1000)
        lease = claim.lease = Lease(self._ttl_s * (1 - DRIFT) - DRIFT_S, elapsed_s())
        try:
            replies = await self._all(LOCK, claim, ttl_ms)
            counts = [int(reply) for reply in replies if reply is not None]
            if len(counts) >= self._majority:
                token = max(counts) + 1
                written = await self._all(TOKEN, claim, token)
                if sum(written) >= self._majority and not lease.over:
                    claim.token = token
                    return True
        except Unreachable:
            await self._unlock(claim)
            raise
        await self._unlock(claim)
        return False

    async def _extend(self, claim: Claim) -> None:
        replies = await self._all(EXTEND, claim, round(self._ttl_s * 1000))
        if sum(replies) >= self._majority:
            return
        if replies.count(0) > len(self._masters) - self._majority:
            raise Lost("a majority of the Redis masters does not have it any more")
        raise Unreachable("some Redis masters do not answer, others have lost the lock")

    async def _unlock(self, claim: Claim) -> None:
        """Unlock on all masters that answer; elsewhere the lock's time to live ends it."""
        with contextlib.suppress(Unreachable, Unsupported):
            await self._all(UNLOCK, claim)

    async def drop(self, claim: Claim) -> None:
        mine = claim.key
        assert isinstance(mine, RedlockState)
        self._held.discard(claim)
        if mine.renewing is not None:
            mine.renewing.cancel()
        if mine.attempt is not None:
            await wait_done(mine.attempt)  # otherwise it might lock again after the unlock
        await self._unlock(claim)

    async def holders(self, place: str) -> list[Holder]:
        if not place.startswith(("lock:", "leader:")):
            raise self._cannot("keep a registry")
        replies = await self._ask("MGET", place, f"token:{place}")
        secret, count = Counter(secret for secret, _ in replies).most_common(1)[0]
        if secret is None or count < self._majority:
            return []
        token = max(int(count or 0) for found, count in replies if found == secret)
        return [Holder(token, secret.decode(errors="replace").partition(" ")[2])]

    async def close(self) -> None:
        for claim in list(self._held):
            assert claim.lease is not None
            claim.lease.end("the session was closed")
            await self.drop(claim)
        for master in self._masters:
            await master.close()

    def will(self) -> Callable[[], object]:
        held = [(claim.place, cast(RedlockState, claim.key).secret) for claim in self._held]
        return partial(_unlock, [master.server for master in self._masters], held)


def _unlock(servers: Sequence[Endpoint], held: Sequence[tuple[str, str]]) -> None:
    async def unlock() -> None:
        masters = [RedisConnectionPool(server, UNLOCK_TIMEOUT_S) for server in servers]
        calls = [
            master.call("EVAL", UNLOCK, 1, place, secret)
            for place, secret in held
            for master in masters
        ]
        await asyncio.gather(*calls, return_exceptions=True)

    asyncio.run(unlock())
