"""Clients that queue for locks and stand in elections, at any front door that has sessions."""

from __future__ import annotations

import asyncio
import time
from random import Random
from typing import Protocol

from comitia.clients.errors import (
    IndeterminateOutcome,
    RequestRefused,
    SessionExpiredError,
    UnexpectedReply,
)
from comitia.torture.clients import ConnectionAPI, WorkloadClient, WorkloadResults
from comitia.torture.lock_history import HoldInterval

TTL_S = 4
"""The time to live of a contender's session."""
LOCK, ELECTION = "lock", "election"
MAX_HOLD_S = {LOCK: 0.3, ELECTION: 8.0}
"""A holder stays up to this long; a leader stays long enough to meet the next fault."""
CRASH_PROBABILITY = {LOCK: 0.04, ELECTION: 0.3}
"""The share of holders that fall silent instead of giving their place up."""


class LockSessionAPI(ConnectionAPI, Protocol):
    """A session with one place in a queue.  Its requests raise Refused and Unknown."""

    valid_until_s: float
    """The cluster has promised that the session lasts until this time."""

    async def win(self, name: str, owner: str) -> int:
        """Join the queue, in a new session if there is none; return the token, once first."""

    async def renew(self) -> None:
        """Extend the session.  Raises Ended."""

    async def resign(self) -> None:
        """Leave the queue."""

    def abandon(self) -> None:
        """Forget the session without telling the cluster, like a program that crashes."""

    async def first(self, name: str) -> tuple[str, int] | None:
        """Return the owner and the token of the holder, if there is one."""


class LockContender(WorkloadClient[LockSessionAPI]):
    """Wins `name`, holds it for a while, and then resigns or vanishes."""

    def __init__(
        self,
        connection: LockSessionAPI,
        findings: WorkloadResults,
        number: int,
        rng: Random,
        name: str,
    ) -> None:
        super().__init__(connection, findings, number, rng)
        self.name = name

    async def step(self) -> None:
        owner = f"{self.number}-{self.rng.getrandbits(40)}"
        try:
            token = await self.connection.win(self.name, owner)
            tenure = HoldInterval(
                self.name, owner, token, time.monotonic(), self.connection.valid_until_s
            )
            self.findings.tenures.append(tenure)
            await self._hold(tenure)
            if self.rng.random() < CRASH_PROBABILITY[self.name]:
                self.connection.abandon()
            else:
                tenure.until_s = min(tenure.until_s, time.monotonic())
                await self.connection.resign()
        except (RequestRefused, IndeterminateOutcome):
            self.connection.abandon()
            raise

    async def _hold(self, tenure: HoldInterval) -> None:
        """Keep the session alive through faults, and note how long it is certain to last."""
        end_s = time.monotonic() + self.rng.random() * MAX_HOLD_S[self.name]
        while time.monotonic() < end_s and not self.over():
            await asyncio.sleep(min(TTL_S / 10, end_s - time.monotonic()))
            try:
                await self.connection.renew()
            except (SessionExpiredError, UnexpectedReply):
                raise
            except (RequestRefused, IndeterminateOutcome):
                continue
            finally:
                tenure.until_s = self.connection.valid_until_s


class LockObserver(WorkloadClient[LockSessionAPI]):
    """Asks who holds the lock and who leads, as the followers of a leader do."""

    async def step(self) -> None:
        name, asked_s = self.rng.choice((LOCK, ELECTION)), time.monotonic()
        if (holder := await self.connection.first(name)) is not None:
            self.findings.tenures.append(HoldInterval(name, *holder, time.monotonic(), asked_s))

    async def settle(self) -> None:
        """Check that the sessions of vanished contenders end."""
        for name in (LOCK, ELECTION):
            if (holder := await self.connection.first(name)) is not None:
                raise IndeterminateOutcome(
                    f"{name} is still held by {holder[0]}, which has vanished"
                )
