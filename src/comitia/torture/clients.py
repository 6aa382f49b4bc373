"""Clients that each know what must be true, and report when it is not."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Any, Generic, Protocol, TypeVar

from comitia.clients.errors import IndeterminateOutcome, RequestRefused, UnexpectedReply
from comitia.clients.redis import RedisClient
from comitia.history import Recorder
from comitia.kernel.cluster_time import FASTER_MS, REPORT_INTERVAL_MS
from comitia.torture.lock_history import HoldInterval

KEYS = 4
GENERATION_S = 20.0
"""Registers get new names this often: short histories of a key are judged quickly."""
LOCK_MS = 3000
MIN_HELD_MS = LOCK_MS - LOCK_MS * FASTER_MS // REPORT_INTERVAL_MS - 1
"""A lock is held for at least this long: cluster time may gain a little, and is in whole ms."""
BULK_KEYS, BULK_BYTES = 200, 48 << 10
"""Enough that snapshots are taken: the log grows by 64 MiB in some 1,400 writes."""


@dataclass
class WorkloadResults:
    """The findings that the clients share."""

    recorder: Recorder = field(default_factory=lambda: Recorder(time.monotonic_ns))
    tenures: list[HoldInterval] = field(default_factory=list)
    wrong: list[str] = field(default_factory=list)
    answered: int = 0
    refused: int = 0
    unknown: int = 0
    processes: int = 0

    def process(self) -> int:
        """Return a name for a client; after an unknown outcome, a client needs a new one."""
        self.processes += 1
        return self.processes


class ConnectionAPI(Protocol):
    """A client's way to the cluster.  Every request raises Refused or Unknown."""

    def disconnect(self) -> None:
        """Close the connection; the next request opens another."""


class KeyValueAPI(ConnectionAPI, Protocol):
    """Keys with values, at any front door."""

    async def read(self, key: bytes) -> object:
        """Return the value as text, or None."""

    async def write(self, key: bytes, value: bytes) -> None:
        """Set the value."""


class CounterAPI(ConnectionAPI, Protocol):
    """Numbers that begin at 0."""

    async def increment(self, key: bytes) -> int:
        """Add one; return the sum."""

    async def count(self, key: bytes) -> int:
        """Return the number."""


C = TypeVar("C", bound=ConnectionAPI)


class WorkloadClient(Generic[C]):
    """Sends commands until the run is over."""

    pause_s = 0.05
    """The client waits up to this long between two commands."""

    def __init__(self, connection: C, findings: WorkloadResults, number: int, rng: Random) -> None:
        self.connection, self.findings, self.number, self.rng = connection, findings, number, rng
        self.over: Callable[[], bool] = lambda: False

    async def run(self, over: Callable[[], bool]) -> None:
        """Continue until `over`."""
        self.over = over
        while not over():
            try:
                await self.step()
                self.findings.answered += 1
            except RequestRefused:
                self.findings.refused += 1
                await asyncio.sleep(0.05)
            except UnexpectedReply as error:
                self.findings.wrong.append(str(error))
            except IndeterminateOutcome:
                self.findings.unknown += 1
            await asyncio.sleep(self.rng.random() * self.pause_s)

    async def step(self) -> None:
        """Send one command."""
        raise NotImplementedError

    async def settle(self) -> None:
        """Check the remaining data after all faults are over."""


class ClientPool:
    """The clients of one run, each with its own random numbers."""

    def __init__(self, seed: int, pause_s: float, findings: WorkloadResults) -> None:
        self._seed, self._pause_s, self._findings = seed, pause_s, findings
        self.clients: list[WorkloadClient[Any]] = []

    def add(
        self,
        count: int,
        kind: Callable[..., WorkloadClient[C]],
        connect: Callable[[Random], C],
        *more: object,
    ) -> None:
        """Add `count` clients of one kind, which gets `more` after the usual arguments."""
        for _ in range(count):
            number = len(self.clients) + 1
            rng = Random(f"{self._seed} client {number}")
            client = kind(connect(rng), self._findings, number, rng, *more)
            client.pause_s = self._pause_s
            self.clients.append(client)


class RegisterClient(WorkloadClient[KeyValueAPI]):
    """Reads and writes of a few keys, recorded for a later verdict."""

    process = 0

    async def step(self) -> None:
        generation = int(time.monotonic() / GENERATION_S)
        key = f"register:{generation}:{self.rng.randrange(KEYS)}"
        await self.operate(key, self.rng.random() < 0.4)

    async def operate(self, key: str, write: bool) -> None:
        """Read or write `key`, and record the result."""
        self.process = self.process or self.findings.process()
        value = f"{self.process}-{self.rng.getrandbits(40)}" if write else None
        f, note = "write" if write else "read", self.findings.recorder.note
        note("invoke", self.process, f, value, key)
        try:
            if value:
                await self.connection.write(key.encode(), value.encode())
            shown = value or await self.connection.read(key.encode())
        except RequestRefused:
            note("fail", self.process, f, value, key)
            raise
        except IndeterminateOutcome:
            note("info", self.process, f, value, key)
            self.process = 0
            raise
        note("ok", self.process, f, shown, key)


class CounterClient(WorkloadClient[CounterAPI]):
    """Increments of one key per client: each acknowledged one counts, and none counts twice."""

    last = acknowledged = unknown = 0

    async def step(self) -> None:
        try:
            value = await self.connection.increment(self.key)
        except IndeterminateOutcome:
            self.unknown += 1
            raise
        self.acknowledged += 1
        self.judge(value, self.last + 1)
        self.last = value

    @property
    def key(self) -> bytes:
        """The key of this client."""
        return b"counter:%d" % self.number

    def judge(self, value: int, least: int) -> None:
        """Return whether `value` is possible after the acknowledged commands."""
        most = self.acknowledged + self.unknown
        if not max(least, self.acknowledged) <= value <= most:
            self.findings.wrong.append(
                f"{self.key.decode()} is {value} after {self.acknowledged} acknowledged and "
                f"{self.unknown} unknown increments, the last of which gave {self.last}"
            )

    async def settle(self) -> None:
        self.judge(await self.connection.count(self.key), self.last)


class RedisLockHolders:
    """The certain holders of locks, by elapsed time; shared by all clients that take locks."""

    def __init__(self) -> None:
        self.held: dict[int, tuple[float, float, str]] = {}
        """By lock: the span of time in which no other client can have it, and its holder."""


class RedisLockClient(WorkloadClient[RedisClient]):
    """SET NX PX: while one client certainly holds a lock, no other client gets it."""

    def __init__(
        self,
        connection: RedisClient,
        findings: WorkloadResults,
        number: int,
        rng: Random,
        locks: RedisLockHolders,
    ) -> None:
        super().__init__(connection, findings, number, rng)
        self.locks = locks

    async def step(self) -> None:
        lock, me = self.rng.randrange(3), f"{self.number}-{self.rng.getrandbits(40)}"
        asked_s = time.monotonic()
        key = b"lock:%d" % lock
        taken = await self.connection.execute(
            b"SET", key, me.encode(), b"NX", b"PX", b"%d" % LOCK_MS
        )
        answered_s = time.monotonic()
        if taken is None:
            return
        since_s, until_s, holder = self.locks.held.get(lock, (0.0, 0.0, ""))
        if since_s < asked_s and answered_s < until_s:
            self.findings.wrong.append(
                f"lock:{lock} was given to {me} {until_s - answered_s:.3f} s before the time of "
                f"{holder} was over"
            )
        self.locks.held[lock] = answered_s, asked_s + MIN_HELD_MS / 1000, me

    async def settle(self) -> None:
        """Check that every lock ends, and not much later than it should."""
        await asyncio.sleep(LOCK_MS / 1000 + 1)
        for lock in self.locks.held:
            if (holder := await self.connection.execute(b"GET", b"lock:%d" % lock)) is not None:
                self.findings.wrong.append(f"lock:{lock} is still held by {holder}")


class LargeValueClient(WorkloadClient[KeyValueAPI]):
    """Large values, so that nodes compact their logs and send snapshots."""

    def __init__(
        self, connection: KeyValueAPI, findings: WorkloadResults, number: int, rng: Random
    ) -> None:
        super().__init__(connection, findings, number, rng)
        self.may_be: dict[int, set[int]] = {}

    async def step(self) -> None:
        key, value = self.rng.randrange(BULK_KEYS), self.rng.getrandbits(62)
        may_be = self.may_be.setdefault(key, {0})
        may_be.add(value)
        try:
            await self.connection.write(self.name(key), self.value(value))
        except RequestRefused:
            may_be.discard(value)
            raise
        self.may_be[key] = {value}

    def name(self, key: int) -> bytes:
        """Return the name of a key of this client."""
        return b"bulk:%d:%d" % (self.number, key)

    def value(self, value: int) -> bytes:
        """Return the large value that stands for `value`."""
        return b"%020d" % value * (BULK_BYTES // 20)

    async def settle(self) -> None:
        for key, may_be in self.may_be.items():
            found = await self.connection.read(self.name(key))
            number = 0 if found is None else int(str(found)[:20])
            whole = found is None or str(found).encode() == self.value(number)
            if number not in may_be or not whole:
                self.findings.wrong.append(f"{self.name(key).decode()} is not what was written")
