"""Claims write locks for this member's clients, and renews the leases of those that it holds.

`comitia.machines.sql.write_locks` describes the queue in the log.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from comitia.engine.sql import machine
from comitia.engine.sql.errors import failure
from comitia.frontends.sql.outcomes import error_for
from comitia.machines.exactly_once import NOT_KEPT
from comitia.machines.sql.write_locks import LEASE_MS, WriteLocks
from comitia.service.backend import ignore_replies
from comitia.service.engine_backend import EngineBackend
from comitia.service.outcome import Unknown
from comitia.system import random
from comitia.wire.hrana import UNAVAILABLE, HranaError

RENEW_S: Final = LEASE_MS / 4000
_RECHECK_S: Final = 0.02


class LocalClaim:
    """A claim of this member, from its request until its release."""

    def __init__(self, database: str, shared: bool) -> None:
        self.database, self.shared = database, shared
        self.owner = b""
        self.queued = False
        """Whether this member has seen the claim in the log."""
        self.granted = self.lost = False
        self.on_lost: Callable[[], None] | None = None
        """Called if the lock passes on although the claim was not released."""
        self.waiters: dict[asyncio.Future[LocalClaim], asyncio.TimerHandle] = {}


class LockClient:
    """The claims of one member."""

    def __init__(self, backend: EngineBackend, locks: WriteLocks) -> None:
        self._backend, self._locks = backend, locks
        self._claims: dict[bytes, LocalClaim] = {}  # by owner
        self._holders: dict[str, LocalClaim] = {}  # by database
        self._turns: dict[str, LocalClaim] = {}  # the shared claims that still wait
        self._timer: asyncio.TimerHandle | None = None
        self.timeouts = 0
        locks.on_handover = self._check_holder

    def acquire(self, database: str, timeout_s: float) -> asyncio.Future[LocalClaim]:
        """Claim the lock for a transaction, which must `release` the result."""
        return self._wait(self._send(LocalClaim(database, shared=False)), timeout_s)

    def await_turn(self, database: str, timeout_s: float) -> asyncio.Future[LocalClaim]:
        """Wait until single writes pass; the caller must then send its write without a pause."""
        if database not in self._turns:
            self._turns[database] = self._send(LocalClaim(database, shared=True))
        return self._wait(self._turns[database], timeout_s)

    def abandon(self, waiter: asyncio.Future[LocalClaim], error: HranaError) -> None:
        """Make a `waiter` that is still waiting fail with `error`."""
        for claim in self._claims.values():
            if waiter in claim.waiters:
                self._fail(claim, waiter, error)
                return

    def release(self, claim: LocalClaim) -> None:
        """End a claim, whatever its state."""
        claim.on_lost = None
        if self._turns.get(claim.database) is claim:
            del self._turns[claim.database]
        if self._claims.pop(claim.owner, None) is not None and not claim.lost:
            # By the same way as writes, so that it follows them.  If it fails, the lease expires.
            command = [b"unlock", claim.database.encode(), claim.owner]
            self._backend.write(command, lambda outcome: None, frees_space=True)

    def _send(self, claim: LocalClaim) -> LocalClaim:
        claim.owner, claim.queued = random.token_bytes(12), False
        self._claims[claim.owner] = claim
        command = [b"share" if claim.shared else b"lock", claim.database.encode(), claim.owner]
        self._backend.backend.write([command], 32, partial(self._answered, claim))
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(RENEW_S, self._renew)
        return claim

    def _answered(self, claim: LocalClaim, replies: Sequence[Any]) -> None:
        claim.queued = True
        if (reply := replies[0]) == machine.OK:
            self._check_holder(claim.database)
            return
        if isinstance(reply, Unknown) or reply == NOT_KEPT:
            error = failure(UNAVAILABLE, "the cluster did not answer in time; try again")
        else:
            error = error_for(reply)
        for waiter in list(claim.waiters):
            self._fail(claim, waiter, error)

    def _wait(self, claim: LocalClaim, timeout_s: float) -> asyncio.Future[LocalClaim]:
        loop = asyncio.get_running_loop()
        waiter: asyncio.Future[LocalClaim] = loop.create_future()

        def time_out() -> None:
            if claim.queued:
                self.timeouts += 1
                self._fail(claim, waiter, failure("SQLITE_BUSY", "database is locked"))
            else:  # the lock may be free, and then even a timeout of 0 must get it
                claim.waiters[waiter] = loop.call_later(_RECHECK_S, time_out)

        claim.waiters[waiter] = loop.call_later(timeout_s, time_out)
        return waiter

    def _fail(
        self, claim: LocalClaim, waiter: asyncio.Future[LocalClaim], error: HranaError
    ) -> None:
        claim.waiters.pop(waiter).cancel()
        if not waiter.done():
            waiter.set_exception(error)
        if not claim.waiters:
            self.release(claim)

    def _check_holder(self, database: str) -> None:
        """Notice that one of our claims has got or lost a lock.  A batch may be half applied."""
        if not self._claims:
            return
        loop, owner = asyncio.get_running_loop(), self._locks.holder(database)
        if (former := self._holders.get(database)) is not None and former.owner != owner:
            del self._holders[database]
            former.lost = True
            if former.on_lost is not None:
                loop.call_soon(former.on_lost)
        if (claim := self._claims.get(owner or b"")) is None or claim.granted:
            return
        claim.granted, self._holders[database] = True, claim
        for waiter, timer in claim.waiters.items():
            timer.cancel()
            if not waiter.done():
                waiter.set_result(claim)
        claim.waiters.clear()
        if claim.shared:
            del self._turns[database]
            loop.call_soon(self.release, claim)  # after the waiters have sent their writes

    def _renew(self) -> None:
        """Renew our leases.  Also notice what a snapshot or an expiry has done to our claims."""
        for claim in list(self._claims.values()):
            self._check_holder(claim.database)
            queue = self._locks.claims(claim.database)
            if claim.granted and not claim.lost:
                command = [b"renew", claim.database.encode(), claim.owner]
                self._backend.backend.write_anyway([command], 32, ignore_replies)
            elif claim.waiters and claim.queued and claim.owner not in queue:
                del self._claims[claim.owner]
                self._send(claim)
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(RENEW_S, self._renew) if self._claims else None

    def close(self) -> None:
        """Stop renewing, and fail all who wait."""
        for claim in list(self._claims.values()):
            for waiter in list(claim.waiters):
                self._fail(claim, waiter, failure(UNAVAILABLE, "this member is stopping"))
        if self._timer is not None:
            self._timer.cancel()
