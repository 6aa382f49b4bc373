"""One call of a client, whether it came by gRPC or as JSON."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Coroutine, Iterable, Iterator
from functools import partial
from itertools import chain
from math import inf
from typing import TYPE_CHECKING, Any

from comitia.frontends.etcd import call_stats
from comitia.frontends.etcd.machine_client import NOT_SENT
from comitia.machines.etcd.errors import GrpcCode, GrpcStatus
from comitia.machines.etcd.key_value import Record, repeated_field
from comitia.machines.varints import varint
from comitia.service.outcome import FailedOutcomes
from comitia.wire.etcd.messages import RpcMethod
from comitia.wire.etcd.protobuf import Values

if TYPE_CHECKING:
    from comitia.frontends.etcd.connection import EtcdConnection

MAX_UNCHECKED_BYTES = 16 << 10
"""A longer request is not decoded before its credentials are accepted."""
CONGESTION_BYTES = 256 << 10
"""The bytes of a call that may wait for its client before watches and long responses pause."""
SLICE_BYTES = 32 << 10
"""A long response lets others have a turn once it has written this many bytes."""
RENEWAL_BATCH = 2
"""Renewals go to the backend apart from other writes, so that they can overtake them."""
REQUEST_TIMEOUT_S, MIN_BYTES_PER_S = 30.0, 16 << 10
"""A request may take this long to arrive, and a second more for each `MIN_BYTES_PER_S` bytes."""

DEADLINE_EXCEEDED = GrpcStatus(GrpcCode.DEADLINE_EXCEEDED, "context deadline exceeded")
REQUEST_TIMED_OUT = GrpcStatus(
    GrpcCode.DEADLINE_EXCEEDED, "comitia: the request did not arrive in time"
)
BAD_TIMEOUT = GrpcStatus(GrpcCode.INTERNAL, "malformed grpc-timeout")
_UNITS_S = dict(zip(b"HMSmun", (3600, 60, 1, 1e-3, 1e-6, 1e-9), strict=True))


def timeout_s(header: bytes) -> float | None:
    """Return the time in a `grpc-timeout`, or None if it is malformed."""
    digits = header[:-1]
    if digits.isdigit() and len(digits) <= 8 and header[-1] in _UNITS_S:
        return int(digits) * _UNITS_S[header[-1]]
    return None


def new_lease() -> int:
    """Return the ID for a lease whose client has chosen none."""
    return secrets.randbits(62) + 1


class RpcCall:
    """A transport derives its own; all methods do nothing once the call is `finished`."""

    client: EtcdConnection
    method: RpcMethod
    request: Values
    """The request of a Range, whose later pages need it."""
    credentials = b""
    """See `comitia.machines.etcd.users`."""
    needs_leader = False
    """Whether the client wants a stream to end while this member knows of no leader."""
    finished = False
    pending = 0
    """The number of its commands that await their replies."""
    complete = False
    """Whether the client has sent its last request."""
    on_request: Callable[[Values], None] | None = None
    """Takes the requests of a watch."""
    on_end: Callable[[], object] | None = None
    """Called once when the call is over, for whatever reason."""
    deadline_s = inf
    """When the call ends at the latest, on the monotonic clock."""
    has_request = False
    """Whether a whole request has arrived."""
    expected = 0
    """The estimated bytes of its response, while the machine has not made it."""
    _partial: bytearray | None = None  # input that is not decoded yet
    _last = False  # no more input follows
    _awaited_s = inf  # since when a check has found the request unfinished
    _checking = False  # input stays undecoded until the credentials are judged

    # -- for each transport --

    def _parse(self) -> None:
        """Take the whole requests from `_partial`."""
        raise NotImplementedError

    def send(self, message: bytes) -> None:
        """Send one response; the call ends with it unless its method has many."""
        raise NotImplementedError

    def _framed(self, parts: Iterable[bytes], size: int) -> Iterator[bytes]:
        """Yield the bytes for the client of one response that has these `parts`."""
        raise NotImplementedError

    def _write(self, data: bytes) -> None:
        raise NotImplementedError

    def end(self, status: GrpcStatus | None = None) -> None:
        """End the call, with an error or without."""
        raise NotImplementedError

    @property
    def congested(self) -> bool:
        """Return whether the client has so much to read that it should get no more."""
        raise NotImplementedError

    # -- requests --

    def identify(self, token: bytes) -> None:
        """Set the credentials, for a call that has this token or none."""
        client = self.client
        checker = client.checker
        self.credentials = checker.credentials(client, token)
        if not client.authenticated and self.credentials:
            client.authenticated = checker.refusal(self.credentials) is None

    def _add_input(self, data: bytes, last: bool) -> None:
        """Add input, and take the requests that it completes."""
        if self._partial is None:
            self._partial = bytearray()
        self._partial += data
        self._last = last
        self.client.buffered += len(data)
        if not self._checking:
            self._parse()

    def _consume(self, size: int) -> None:
        """Drop the first bytes of the input."""
        if self._partial is not None:
            self.client.buffered -= size
            del self._partial[:size]
            self._awaited_s = inf

    def _may_decode(self, size: int) -> bool:
        """Return whether a request of `size` bytes may be decoded; if not, the call waits."""
        if size > MAX_UNCHECKED_BYTES and self.client.checker.refusal(self.credentials) is not None:
            self._checking = True  # this member may be behind
            self.client.backend.sync(self._recheck_credentials)
        return not self._checking

    def _recheck_credentials(self, synced: object) -> None:
        if type(synced) is FailedOutcomes:
            self.end(NOT_SENT)
        elif (refusal := self.client.checker.refusal(self.credentials)) is not None:
            self.end(refusal)
        else:  # later, because the backend is in the middle of its reads
            asyncio.get_running_loop().call_soon(self._accepted)

    def _accepted(self) -> None:
        self._checking, self.client.authenticated = False, True
        if not self.finished:
            self._parse()
            self.client.submit_batches()

    def check(self, now_s: float) -> float:
        """End the call if its time is over; return when to check again."""
        if self.deadline_s <= now_s:
            self.end(DEADLINE_EXCEEDED)
        elif self._last or not (
            self._partial or not (self.has_request or self.method.many_requests)
        ):
            return self.deadline_s
        elif not (self.finished or self.client.input_held):
            self._awaited_s = min(self._awaited_s, now_s)
            limit_s = (
                self._awaited_s + REQUEST_TIMEOUT_S + len(self._partial or b"") / MIN_BYTES_PER_S
            )
            if limit_s > now_s:
                return min(limit_s, self.deadline_s)
            self.end(REQUEST_TIMED_OUT)
        return inf if self.finished else min(now_s + REQUEST_TIMEOUT_S, self.deadline_s)

    # -- long responses --

    async def send_parts(self, parts: Iterable[bytes], size: int) -> None:
        """As `send`, for a response of `size` bytes that is encoded as fast as the client reads.

        Each part has whole fields.  Nothing else may be sent meanwhile, and the task must be
        cancelled if the call ends.
        """
        written = 0
        for data in self._framed(parts, size):
            self._write(data)
            if (written := written + len(data)) > SLICE_BYTES:
                written = 0
                await self.drain()
        if not self.method.many_responses:
            self.end()

    async def send_list(self, first: bytes, pages: list[list[Record]], last: bytes) -> None:
        """Send the response to a Range, and end the call."""
        size = len(first) + len(last)
        for page in pages:
            size += sum([1 + len(varint(len(each))) + len(each) for each in page])
            await self.yield_turn()
        await self.send_parts(chain([first], map(partial(repeated_field, 2), pages), [last]), size)

    async def yield_turn(self) -> None:
        """Let others have a turn; only a few calls go on in each."""
        async with self.client.writer.turns:
            await asyncio.sleep(0)

    async def drain(self) -> None:
        """Let others have a turn, and wait until the call is not `congested`."""
        await self.yield_turn()
        if self.congested:
            freed = asyncio.Event()
            self.client.blocked[self] = freed.set
            await freed.wait()
            await self.yield_turn()

    # -- the end --

    def ended(self, code: int = call_stats.CANCELED) -> None:
        """Note that the call is over, with this status code."""
        if not self.finished:
            self.client.stats.ended[self.method.path][code] += 1
        self.finished = True
        if self._partial is not None:
            self.client.buffered -= len(self._partial)
            self._partial = None
        if self.expected:
            self.client.release_estimate(self)
        if (on_end := self.on_end) is not None:
            self.on_end = self.on_request = None
            self.client.long_calls.pop(self, None)
            self.client.blocked.pop(self, None)
            on_end()

    def keep_open(self, on_end: Callable[[], object]) -> None:
        """The call lasts until something happens; `on_end` cleans up after it."""
        self.on_end = on_end
        self.client.long_calls[self] = None


AsyncHandler = Callable[[RpcCall, Values], Coroutine[Any, Any, Any]]
"""Serves a call in a task.  It returns the revision and the body of the response, or None if it has
sent the response itself.
"""
Spawn = Callable[[Coroutine[Any, Any, Any]], asyncio.Task[Any]]
"""Runs a coroutine in a task that is cancelled when the listener closes."""
