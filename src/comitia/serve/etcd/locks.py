"""The services Lock and Election, with the same keys as in etcd's client library.

A contender puts a key with its lease below the name; the key with the lowest create_revision holds
the lock.  A contender waits for the key before its own, as this member's copy shows them, and is
only answered after a linearizable read has found its key first.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable
from typing import TYPE_CHECKING, Any

from comitia.machines.etcd import errors
from comitia.machines.etcd.errors import Code, Refused, Status
from comitia.machines.etcd.ranges import ASCEND
from comitia.machines.etcd.records import Record, key_of, mod_of, numbers_of
from comitia.machines.etcd.transactions import CREATE, MOD
from comitia.machines.varints import delimited, number
from comitia.serve.etcd.call import Call, new_lease
from comitia.serve.etcd.watches import prefix_end
from comitia.wire.etcd import MESSAGES
from comitia.wire.protobuf import Values

if TYPE_CHECKING:
    from comitia.serve.etcd.services import Services, Work

SESSION_S = 60
"""The time to live of the lease for a contender that brings none."""
BY_CREATION = 2

EXPIRED = Status(Code.UNKNOWN, "mutex: session is expired")
NOT_LEADER = Status(Code.UNKNOWN, "election: not leader")
NO_LEADER = Status(Code.UNKNOWN, "election: no leader")
NO_LEADER_KEY = Status(Code.UNKNOWN, '"leader" field must be provided')


class Locks:
    """Serves both services."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self.work: dict[str, Work] = {
            "Lock": self._lock,
            "Unlock": self._unlock,
            "Campaign": self._campaign,
            "Proclaim": self._proclaim,
            "Leader": self._leader,
            "Observe": self._observe,
            "Resign": self._resign,
        }

    async def _lock(self, call: Call, request: Values) -> tuple[int, bytes]:
        revision, key, _, _ = await self._contend(call, request)
        return revision, delimited(2, key)

    async def _unlock(self, call: Call, request: Values) -> tuple[int, bytes]:
        revision, _ = await self._services.ask(b"DELETE", call.credentials, request, True)
        return revision, b""

    async def _campaign(self, call: Call, request: Values) -> tuple[int, bytes]:
        revision, key, created, lease = await self._contend(call, request)
        leader = delimited(1, request.get("name", b"")) + delimited(2, key)
        return revision, delimited(2, leader + number(3, created) + number(4, lease))

    async def _contend(self, call: Call, request: Values) -> tuple[int, bytes, int, int]:
        """Wait for the lock; return the revision, and the key with its creation and lease."""
        services, prefix = self._services, request.get("name", b"") + b"/"
        lease = request.get("lease", 0)
        if not lease:
            grant = {"ID": (lease := new_lease()), "TTL": SESSION_S}
            await services.ask(b"GRANT", call.credentials, grant, True)
        key = prefix + b"%x" % lease
        put = {"key": key, "value": request.get("value", b""), "lease": lease, "prev_kv": True}
        queueing = services.spawn(self._enqueue(call, put))
        try:
            _, created = await asyncio.shield(queueing)
            return await self._wait(call, prefix, key, created), key, created, lease
        except BaseException:
            services.spawn(self._withdraw(call, key, queueing))
            raise

    async def _enqueue(self, call: Call, put: Values) -> tuple[int, int]:
        """Put a contender's key; return its mod_revision and its create_revision."""
        revision, response = await self._services.ask(b"PUT", call.credentials, put, True)
        before = MESSAGES["PutResponse"].decode(response).get("prev_kv")
        return revision, before["create_revision"] if before else revision

    async def _withdraw(self, call: Call, key: bytes, queueing: Awaitable[tuple[int, int]]) -> None:
        """Delete the key of a contender that has given up, if this call has created it.

        A repeated call, perhaps at another member, puts the key again, and so keeps it.
        """
        with contextlib.suppress(Refused):  # then the key ends with its lease
            revision, created = await queueing
            if revision == created:
                unchanged = {"target": MOD, "key": key, "mod_revision": revision}
                await self._if(call, unchanged, {"request_delete_range": {"key": key}})

    async def _wait(self, call: Call, prefix: bytes, key: bytes, created: int) -> int:
        """Return the revision of a read that has found `key` first below `prefix`."""
        while True:
            queue = self._queue(prefix)
            if (created, key) not in queue:
                raise Refused(EXPIRED)
            if place := queue.index((created, key)):
                await self._services.watches.changed([key, queue[place - 1][1]])
                continue
            revision, first = await self._first(call, prefix)
            if first is not None and (first["key"], first["create_revision"]) == (key, created):
                return revision

    def _queue(self, prefix: bytes) -> list[tuple[int, bytes]]:
        """Return create_revision and key of all contenders in this member's copy, in order."""
        records = self._services.machine.store.records(prefix, prefix_end(prefix))
        return sorted((numbers_of(each)[0], key_of(each)) for each in records)

    async def _first(self, call: Call, prefix: bytes) -> tuple[int, Values | None]:
        """Return the revision and the oldest key below `prefix`, by a linearizable read."""
        span = {"key": prefix, "range_end": prefix_end(prefix)}
        read = span | {"sort_target": BY_CREATION, "sort_order": ASCEND, "limit": 1}
        txn = {"success": [{"request_range": read}]}
        revision, body = await self._services.ask(b"READINGTXN", call.credentials, txn, False)
        (response,) = MESSAGES["TxnResponse"].decode(body)["responses"]
        return revision, response["response_range"].get("kvs", [None])[0]

    async def _if(self, call: Call, compare: Values, step: Values) -> tuple[int, bool]:
        """Take `step` if the comparison holds; return the revision, and whether it did."""
        txn = {"compare": [compare], "success": [step]}
        revision, response = await self._services.ask(b"TXN", call.credentials, txn, True)
        return revision, MESSAGES["TxnResponse"].decode(response).get("succeeded", False)

    async def _proclaim(self, call: Call, request: Values) -> tuple[int, bytes]:
        held, value = _held(request), request.get("value", b"")
        put = {"key": held["key"], "value": value, "lease": request["leader"].get("lease", 0)}
        revision, done = await self._if(call, held, {"request_put": put})
        if not done:
            raise Refused(NOT_LEADER)
        return revision, b""

    async def _resign(self, call: Call, request: Values) -> tuple[int, bytes]:
        held = _held(request)
        revision, _ = await self._if(call, held, {"request_delete_range": {"key": held["key"]}})
        return revision, b""

    async def _leader(self, call: Call, request: Values) -> tuple[int, bytes]:
        revision, first = await self._first(call, request.get("name", b"") + b"/")
        if first is None:
            raise Refused(NO_LEADER)
        return revision, MESSAGES["LeaderResponse"].encode({"kv": first})

    async def _observe(self, call: Call, request: Values) -> Any:
        """Send the leader's key whenever it has changed; a slow client may miss some values."""
        services, prefix = self._services, request.get("name", b"") + b"/"
        await self._first(call, prefix)  # checks the permission, and brings the copy up to date
        told: Record | None = None
        while True:
            queue = self._queue(prefix)
            first = services.machine.store.live[queue[0][1]] if queue else None
            if first is None or first == told:
                await services.watches.changed(prefix=prefix)
            else:
                call.send(services.header(mod_of(told := first)) + delimited(2, first))
                await call.free()


def _held(request: Values) -> Values:
    """Return the comparison that holds while the client's key exists."""
    if "leader" not in request:
        raise Refused(NO_LEADER_KEY)
    leader = request["leader"]
    if not leader.get("key"):
        raise Refused(errors.EMPTY_KEY)
    # No key has the revision -1, whereas a missing key has 0.
    return {"target": CREATE, "key": leader["key"], "create_revision": leader.get("rev") or -1}
