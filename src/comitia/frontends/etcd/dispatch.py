"""Hands each request to the machine, or to the module of its service, and completes the replies."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, TypeVar

from comitia.frontends.etcd.auth import AuthService
from comitia.frontends.etcd.call import NOT_SENT, RENEWAL_BATCH, RpcCall, new_lease, status_of
from comitia.frontends.etcd.call_stats import CallStats
from comitia.frontends.etcd.health_pages import HealthPages
from comitia.frontends.etcd.locks import LockService
from comitia.frontends.etcd.maintenance import MaintenanceService
from comitia.frontends.etcd.reads import ReadService, only_reads
from comitia.frontends.etcd.request_limits import RequestLimits
from comitia.frontends.etcd.watches import WatchService
from comitia.machines.etcd import errors
from comitia.machines.etcd.errors import EtcdError, GrpcCode, GrpcStatus
from comitia.machines.etcd.machine import encode
from comitia.machines.etcd.users import OPERATOR
from comitia.machines.varints import number, varint
from comitia.service.outcome import FailedOutcomes
from comitia.system.periodic import PeriodicTimer
from comitia.wire.etcd.protobuf import Values

if TYPE_CHECKING:
    from comitia.frontends.etcd.connection import EtcdConnection
    from comitia.frontends.etcd.listener import EtcdListener

CHECK_S = 0.25
SLICES_PER_TURN = 4
"""The most slices of long responses in one turn of the event loop."""
LEADERLESS_S = 2.0
"""Streams that ask for a leader survive an election that is shorter than this."""

_UNAUTHENTICATED = ("Authenticate", "Status", "MemberList", "Watch")
"""The methods that need no credentials, or judge them by themselves."""
_READS = {
    name: name.upper().encode()
    for name in ("AuthStatus", "UserGet", "UserList", "RoleGet", "RoleList")
}
_WRITES = {
    "Put": b"PUT",
    "DeleteRange": b"DELETE",
    "Compact": b"COMPACT",
    "LeaseRevoke": b"REVOKE",
    "Load": b"LOAD",
    **{
        name: name.upper().encode()
        for name in (
            *("AuthDisable", "UserDelete", "UserGrantRole", "UserRevokeRole", "RoleAdd"),
            *("RoleDelete", "RoleRevokePermission"),
        )
    },
}
"""The methods that are one command of the machine, with its name."""
_LOGGED = {*_WRITES, "Txn", "LeaseGrant", "LeaseKeepAlive"}

T = TypeVar("T")
AsyncHandler = Callable[[RpcCall, Values], Coroutine[Any, Any, Any]]
"""Serves a call in a task; it returns revision and response, or None if it has sent them."""


class Dispatcher:
    """All services of one member."""

    def __init__(self, door: EtcdListener) -> None:
        self.door, self.backend, self.machine = door, door.backend, door.machine
        self.unflushed: dict[EtcdConnection, None] = {}
        """The clients that have responses to write."""
        self.turns = asyncio.Semaphore(SLICES_PER_TURN)
        """A long response takes a turn for each of its slices: see `RpcCall.free`."""
        self.limits = RequestLimits(door.backend)
        self.access = AuthService(self)
        self.reads = ReadService(self)
        self.watches = WatchService(self)
        self.maintenance = MaintenanceService(self)
        self.pages = HealthPages(self)
        self.counts = CallStats()
        self._work: dict[str, AsyncHandler] = (
            self.access.work | self.maintenance.work | LockService(self).work
        )
        self._work["LeaseLeases"] = self.reads.leases
        self._quick: dict[str, Callable[[RpcCall, Values, int], None]] = {
            "Range": self.reads.range,
            "LeaseTimeToLive": self.reads.time_to_live,
            "Txn": self._txn,
            "Watch": self.watches.handle,
            "LeaseGrant": self._grant,
            "LeaseKeepAlive": self._keep_alive,
        }
        self._tasks: set[asyncio.Task[Any]] = set()
        self._flushing = self._looks = False
        self._looking = PeriodicTimer(lambda: CHECK_S, self._look)
        self._led_s = time.monotonic()  # when this member last knew of a leader
        self.who = b""
        """All fields of a header but the revision."""
        self._revision, self._header = 0, b""  # the latest header

    # -- requests --

    def handle(self, call: RpcCall, request: Values, size: int) -> None:
        """Begin to serve a request of `size` bytes."""
        name = call.method.name
        judged = call.credentials or (self.machine.users.secret and name in _LOGGED)
        if judged and name not in _UNAUTHENTICATED and self.access.refusal(call):
            # The requests of strangers stay out of the log; but this member may be behind.
            call.due += 1
            self.backend.sync(partial(self._reconsider, call, request, size))
        elif (word := _WRITES.get(name)) is not None:
            call.client.submit(call, [word, call.credentials, encode(request)], size, True)
        elif (quick := self._quick.get(name)) is not None:
            quick(call, request, size)
        elif (word := _READS.get(name)) is not None:
            call.client.submit(call, [word, call.credentials, encode(request)], size, False)
        else:
            self.start(call, partial(self._work[name], call, request))

    def _reconsider(self, call: RpcCall, request: Values, size: int, synced: object) -> None:
        call.due -= 1
        if type(synced) is FailedOutcomes:
            call.end(NOT_SENT)
        elif (refusal := self.access.refusal(call)) is not None:
            call.end(refusal)
        elif not call.over:  # later, because the backend is in the middle of its reads
            call.due += 1
            asyncio.get_running_loop().call_soon(self._handle_late, call, request, size)

    def _handle_late(self, call: RpcCall, request: Values, size: int) -> None:
        call.due -= 1
        if not call.over:
            self.handle(call, request, size)
            call.client.hand_in()

    def completed(self, call: RpcCall) -> None:
        """The client has sent the last request of a stream; its watches go on."""
        call.complete = True
        if not call.due and call.on_request is None:
            call.end()

    def _txn(self, call: RpcCall, request: Values, size: int) -> None:
        if only_reads(request):
            self.reads.transaction(call, request, size)
        else:
            call.client.submit(call, [b"TXN", call.credentials, encode(request)], size, True)

    def _grant(self, call: RpcCall, request: Values, size: int) -> None:
        request["ID"] = request.get("ID") or new_lease()
        call.client.submit(call, [b"GRANT", call.credentials, encode(request)], size, True)

    def _keep_alive(self, call: RpcCall, request: Values, size: int) -> None:
        if call.on_end is None:
            call.last(lambda: None)
        call.client.submit(
            call, [b"KEEPALIVE", call.credentials, encode(request)], size, RENEWAL_BATCH
        )

    # -- work that takes several turns --

    def start(self, call: RpcCall, work: Callable[[], Coroutine[Any, Any, Any]]) -> None:
        """Serve `call` in a task, which is cancelled if the call ends first."""
        task = self.spawn(self._serve(call, work))
        call.last(task.cancel)

    def spawn(self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run `coroutine` in a task that ends with the door at the latest."""
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _serve(self, call: RpcCall, work: Callable[[], Coroutine[Any, Any, Any]]) -> None:
        try:
            response = await work()
        except EtcdError as refusal:
            call.end(refusal.status)
        except Exception as error:
            call.end(GrpcStatus(GrpcCode.INTERNAL, f"comitia: {error!r}"))
            raise
        else:
            if response is not None:
                revision, body = response
                call.send(self.header(revision) + body)

    async def ask(self, word: bytes, credentials: bytes, request: Values, writes: bool) -> Any:
        """Return the machine's reply to one command.  Raises Refused."""
        command = [word, credentials, encode(request)]
        answers: asyncio.Queue[Sequence[Any]] = asyncio.Queue()
        act = self.backend.write if writes else self.backend.read
        act([command], len(command[2]), answers.put_nowait)
        (outcome,) = await answers.get()
        if not isinstance(outcome, tuple | list):
            raise EtcdError(status_of(outcome, writes))
        return outcome

    async def sync(self) -> None:
        """Wait until this member has all that was decided before.  Raises Refused."""
        answers: asyncio.Queue[object] = asyncio.Queue()
        self.backend.sync(answers.put_nowait)
        if type(await answers.get()) is FailedOutcomes:
            raise EtcdError(errors.NO_LEADER)

    # -- responses --

    def header(self, revision: int) -> bytes:
        """Return the first field of every response."""
        if revision != self._revision:
            self._revision, who, last = revision, self.who, varint(revision)
            self._header = b"\n%c%b\x18%b" % (len(who) + 1 + len(last), who, last)
        return self._header

    def respond(self, call: RpcCall, reply: Any) -> None:
        """Send the response for a reply of the machine."""
        if len(reply) == 2:
            if call.method.many_requests:  # as in etcd, renewals outlive their client's token
                call.credentials = OPERATOR
            call.send(self.header(reply[0]) + reply[1])
        elif call.method.name == "LeaseTimeToLive":
            revision, body, name, ttl_s = reply
            left_ms = self.backend.left_ms(name)  # None if the lease is too new to be timed
            left_s = ttl_s - 1 if left_ms is None else min(left_ms // 1000, ttl_s - 1)
            call.send(self.header(revision) + body + number(3, left_s))
        elif not call.over:
            self.start(call, partial(self.reads.rest, call, *reply))

    def touch(self, client: EtcdConnection) -> None:
        """`client` has responses to write: at the end of this turn, unless it flushes before."""
        self.unflushed[client] = None
        if not self._flushing:
            self._flushing = True
            asyncio.get_running_loop().call_soon(self._flush_late)

    def _flush_late(self) -> None:
        self._flushing = False
        self.flush()

    def flush(self) -> None:
        """Write all responses."""
        while self.unflushed:
            self.unflushed.popitem()[0].flush()

    # -- regular checks, while there are clients --

    def welcome(self) -> None:
        """A client has connected."""
        if not self._looks:
            self._looks, self._led_s = True, time.monotonic()
            self._looking.start()
            self._look()

    def _look(self) -> None:
        cluster, now_s = self.door.cluster, time.monotonic()
        view, unique = cluster.view, cluster.name.encode() + cluster.unique_id
        cluster_id = int.from_bytes(blake2b(unique, digest_size=8).digest())
        self.who = number(1, cluster_id) + number(2, cluster.id) + number(4, view.epoch)
        self._revision = 0
        if view.leader is not None:
            self._led_s = now_s
        elif now_s - self._led_s > LEADERLESS_S:
            # A member that was removed will never hear of events again.
            removed = cluster.excluded
            for client in self.door.connections.values():
                for call in [call for call in client.lasting if call.needs_leader or removed]:
                    call.end(errors.NO_LEADER)
        self.watches.look(now_s)
        if not self.door.connections:
            self._looks = False
            self._looking.stop()

    async def close(self) -> None:
        """Stop all work."""
        self._looking.stop()
        self.watches.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
