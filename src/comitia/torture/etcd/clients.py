"""The clients of the etcd front door; the ledger keeps their answers for its judge."""

from __future__ import annotations

import asyncio
import contextlib
import time
from base64 import b64decode
from collections.abc import Callable, Sequence
from itertools import groupby
from random import Random
from typing import Any

from comitia.clients.errors import (
    IndeterminateOutcome,
    RequestRefused,
    SessionExpiredError,
    UnexpectedReply,
    expiry_error,
)
from comitia.clients.etcd import EtcdClient, EtcdErrorReply
from comitia.clients.request_gate import RequestGate
from comitia.system.addresses import Address
from comitia.torture.clients import (
    ClientPool,
    LargeValueClient,
    RegisterClient,
    WorkloadClient,
    WorkloadResults,
)
from comitia.torture.etcd.history_check import (
    EtcdHistory,
    KeyVersion,
    RecordedCompaction,
    RecordedRead,
    RecordedTransaction,
    RecordedWatch,
)
from comitia.torture.lock_clients import ELECTION, LOCK, TTL_S, LockContender, LockObserver

KEYS = 8
COMPACTED = "required revision has been compacted"
MAX_REVISIONS_BACK = 300
"""Reads, watches and compactions go back by up to this many revisions."""
WAIT_TIMEOUT_S = 30.0
"""A contender waits this long for its turn."""


def text(message: Any, field: str) -> str:
    """Return a field of bytes.  JSON leaves out every field that is empty or zero."""
    return b64decode(message.get(field, "")).decode(errors="replace")


def entry(found: Any) -> KeyVersion:
    """Return the entry in a KeyValue."""
    numbers = (int(found.get(name, 0)) for name in ("create_revision", "mod_revision", "version"))
    return KeyVersion(text(found, "value"), *numbers)


def revision(answer: Any) -> int:
    """Return the revision in the header of an answer."""
    return int(answer["header"]["revision"])


class EtcdKeys:
    """Single keys."""

    def __init__(self, gateway: EtcdClient) -> None:
        self._gateway, self.disconnect = gateway, gateway.disconnect

    async def read(self, key: bytes) -> object:
        found = (await self._gateway.call("kv/range", key=key)).get("kvs")
        return text(found[0], "value") if found else None

    async def write(self, key: bytes, value: bytes) -> None:
        await self._gateway.call("kv/put", key=key, value=value)


class EtcdLockSession:
    """A lease with its place in the queue of etcd's Lock or Election service."""

    def __init__(self, renewing: EtcdClient, queueing: EtcdClient) -> None:
        self._renewing, self._queueing = renewing, queueing
        self._lease, self.valid_until_s, self._epoch = "", 0.0, 0

    def abandon(self) -> None:
        self._lease = ""

    async def win(self, name: str, owner: str) -> int:
        with contextlib.suppress(SessionExpiredError):
            if self._lease:
                await self.renew()
        if not self._lease:
            asked_s, self._epoch = time.monotonic(), self._renewing.gate.epoch
            self._lease = (await self._renewing.call("lease/grant", TTL=TTL_S))["ID"]
            self.valid_until_s = asked_s + TTL_S
        waiting = asyncio.create_task(self._wait(name, owner))
        try:
            while not (await asyncio.wait([waiting], timeout=TTL_S / 4))[0]:
                await self._renew_or_not()
            return waiting.result()
        finally:
            waiting.cancel()
            await asyncio.gather(waiting, return_exceptions=True)

    async def _renew_or_not(self) -> None:
        try:
            await self.renew()
        except (SessionExpiredError, UnexpectedReply):
            raise
        except (RequestRefused, IndeterminateOutcome):
            return  # the next renewal may still be in time

    async def _wait(self, name: str, owner: str) -> int:
        """Return the token: the revision that created this contender's key."""
        call, place = self._queueing.call, {"name": name.encode(), "lease": self._lease}
        try:
            if name == ELECTION:
                won = await call("election/campaign", WAIT_TIMEOUT_S, **place, value=owner.encode())
                self._leaving = "election/resign", {"leader": won["leader"]}
                return int(won["leader"]["rev"])
            key = (await call("lock/lock", WAIT_TIMEOUT_S, **place))["key"]
            self._leaving = "lock/unlock", {"key": key}
            # A lock's key has no value; observers learn the owner from the one it gets here.
            before = await call(
                "kv/put", key=key, value=owner.encode(), ignore_lease=True, prev_kv=True
            )
            return entry(before["prev_kv"]).created
        except EtcdErrorReply as error:
            if "not found" in str(error) or "expired" in str(error):
                raise self._ended() from error
            raise

    async def renew(self) -> None:
        asked_s = time.monotonic()
        answer = await self._renewing.call("lease/keepalive", TTL_S / 2, ID=self._lease)
        if int(answer.get("TTL", 0)) <= 0:
            error = self._ended()
            self.abandon()
            raise error
        self.valid_until_s = asked_s + TTL_S

    def _ended(self) -> IndeterminateOutcome:
        """Return the error for a lease that is over.  A restored cluster renews no old lease."""
        restored = self._epoch != self._renewing.gate.epoch
        return expiry_error(f"lease {self._lease}", 0 if restored else self.valid_until_s)

    async def resign(self) -> None:
        path, request = self._leaving
        await self._queueing.call(path, **request)

    async def first(self, name: str) -> tuple[str, int] | None:
        oldest = {"sort_target": "CREATE", "sort_order": "ASCEND", "limit": 1}
        queue = {"key": f"{name}/".encode(), "range_end": f"{name}0".encode()}
        found = (await self._queueing.call("kv/range", **queue, **oldest)).get("kvs")
        return (text(found[0], "value"), entry(found[0]).created) if found else None

    def disconnect(self) -> None:
        self._renewing.disconnect()
        self._queueing.disconnect()


Histories = dict[int, EtcdHistory]
"""One ledger for each epoch of the curtain, because a restored cluster has no history."""


class HistoryClient(WorkloadClient[EtcdClient]):
    """A client that works on the keys of the ledger."""

    def __init__(
        self,
        connection: EtcdClient,
        findings: WorkloadResults,
        number: int,
        rng: Random,
        ledgers: Histories,
    ) -> None:
        super().__init__(connection, findings, number, rng)
        self._ledgers = ledgers

    async def open_ledger(self) -> None:
        """Turn to the ledger of the present epoch, with which each step begins."""
        epoch = self.connection.gate.epoch
        if epoch not in self._ledgers:
            now = revision(await self.connection.call("kv/range", key=b"ledger"))
            self._ledgers.setdefault(epoch, EtcdHistory(f"ledger/{epoch}/", now, seen=now))
        self.ledger = self._ledgers[epoch]
        prefix = self.ledger.prefix.encode()
        self.keys = [f"{self.ledger.prefix}{number}" for number in range(KEYS)]
        self.all = {"key": prefix, "range_end": prefix + b"~"}

    def earlier(self) -> int:
        """Return a recent revision."""
        return max(self.ledger.first, self.ledger.seen - self.rng.randrange(MAX_REVISIONS_BACK))

    async def read(self, at: int = 0) -> RecordedRead:
        """Read all keys, and note the answer."""
        read = RecordedRead(at=at, asked_s=time.monotonic())
        try:
            answer = await self.connection.call("kv/range", **self.all, revision=at)
            read.revision = revision(answer)
            read.found = {text(found, "key"): entry(found) for found in answer.get("kvs", ())}
        except EtcdErrorReply as error:
            if COMPACTED not in str(error):
                raise
        read.answered_s = time.monotonic()
        self.ledger.reads.append(read)
        return read


class TransactionClient(HistoryClient):
    """Reads, then changes several keys if one of them is unchanged, as Kubernetes does."""

    async def step(self) -> None:
        await self.open_ledger()
        guard = self.rng.choice(self.keys)
        old = ((await self.read()).found or {}).get(guard)
        await asyncio.sleep(self.rng.random() * self.pause_s)
        keys = self.rng.sample(self.keys, self.rng.randint(1, 4))
        puts = self.rng.randint(1, len(keys))
        await self.transact(guard, old.modified if old else 0, keys[:puts], keys[puts:])

    async def transact(
        self, guard: str, expected: int, puts: list[str], deletes: list[str]
    ) -> None:
        """Send a transaction, and note its outcome."""
        value = f"{self.number}-{self.rng.getrandbits(60)}"
        each = RecordedTransaction(guard, expected, value, puts, deletes, asked_s=time.monotonic())
        self.ledger.transactions.append(each)
        compare = {"key": guard.encode(), "target": "MOD", "mod_revision": expected}
        steps = [
            *({"request_put": {"key": key.encode(), "value": value.encode()}} for key in puts),
            *({"request_delete_range": {"key": key.encode()}} for key in deletes),
        ]
        try:
            answer = await self.connection.call("kv/txn", compare=[compare], success=steps)
        except RequestRefused:
            each.succeeded = False
            raise
        each.succeeded, each.revision = answer.get("succeeded", False), revision(answer)
        each.answered_s = time.monotonic()


class CompactionClient(HistoryClient):
    """Reads old revisions, and compacts the history now and then."""

    async def step(self) -> None:
        await self.open_ledger()
        if self.rng.random() < 0.98:
            await self.read(self.earlier())
            return
        each = RecordedCompaction(at=self.earlier(), asked_s=time.monotonic())
        self.ledger.compactions.append(each)
        try:
            await self.connection.call("kv/compaction", revision=each.at)
            each.answered_s = time.monotonic()
        except EtcdErrorReply as error:
            if COMPACTED not in str(error):
                raise


class WatchClient(HistoryClient):
    """Watches the keys for a few seconds, at any server; at times it begins in the past."""

    async def step(self) -> None:
        await self.open_ledger()
        start = 1 + (self.earlier() if self.rng.random() < 0.3 else self.ledger.seen)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self.rng.uniform(0.5, 5)):
                await self.watch(start)

    async def watch(self, start: int, until: int | None = None) -> None:
        """Note the events from the revision `start` on."""
        watch = RecordedWatch(start)
        self.ledger.watches.append(watch)
        request = {**self.all, "start_revision": start, "progress_notify": True}
        answers = self.connection.stream("watch", WAIT_TIMEOUT_S, create_request=request)
        async with contextlib.aclosing(answers):
            async for answer in answers:
                if answer.get("compact_revision"):
                    watch.compacted_s = time.monotonic()
                    return
                if answer.get("canceled"):
                    raise IndeterminateOutcome(
                        f"a watch was cancelled: {answer.get('cancel_reason')}"
                    )
                events = answer.get("events", ())
                for at, together in groupby(events, lambda event: entry(event["kv"]).modified):
                    watch.told.append((at, dict(map(_change, together))))
                if not events and not answer.get("created"):
                    watch.told.append((revision(answer), {}))
                self.ledger.seen = max(self.ledger.seen, watch.reached)
                if until is not None and watch.reached >= until:
                    return


class FinalWatchClient(TransactionClient, WatchClient):
    """After all faults, writes a last revision and watches until it comes."""

    async def run(self, over: Callable[[], bool]) -> None:
        return

    async def settle(self) -> None:
        await self.open_ledger()
        await self.transact("never written", 0, self.keys[:1], [])
        last = self.ledger.transactions[-1].revision
        await self.watch(self.ledger.seen + 1, last)
        if self.ledger.seen < last:
            raise IndeterminateOutcome(f"no watch is told revision {last}")


def _change(event: Any) -> tuple[str, KeyVersion | None]:
    return text(event["kv"], "key"), None if event.get("type") == "DELETE" else entry(event["kv"])


def add_clients(
    cast: ClientPool,
    targets: Callable[[], Sequence[Address]],
    gate: RequestGate,
    ledgers: Histories,
) -> None:
    """Add the clients of this front door to `cast`."""

    def gateway(rng: Random) -> EtcdClient:
        return EtcdClient(targets, rng, gate)

    def leasing(rng: Random) -> EtcdLockSession:
        return EtcdLockSession(gateway(rng), gateway(rng))

    cast.add(3, RegisterClient, lambda rng: EtcdKeys(gateway(rng)))
    cast.add(1, LargeValueClient, lambda rng: EtcdKeys(gateway(rng)))
    for count, clerk in (
        (3, TransactionClient),
        (1, CompactionClient),
        (3, WatchClient),
        (1, FinalWatchClient),
    ):
        cast.add(count, clerk, gateway, ledgers)
    for name in (LOCK, ELECTION):
        cast.add(3, LockContender, leasing, name)
    cast.add(1, LockObserver, leasing)
