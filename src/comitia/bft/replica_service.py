"""A replica's part: it executes clients' signed batches and sends them the results."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from typing import Any, Literal, NamedTuple

import msgspec

from comitia.bft.messages import (
    MEMBERSHIP_QUERY,
    Membership,
    ReplicaInfo,
    ReplicaQuery,
    ReplicaReply,
    batch_of,
    decode_query,
    digest,
    encode,
    pack,
    timestamp,
)
from comitia.bft.replica_set import designated_replier
from comitia.kernel import NodeId, Request, Slot
from comitia.machines.multiplexer import find_machine
from comitia.machines.redis import Redis, only_reads
from comitia.machines.sessions import RawBatch, decode_raw_batch
from comitia.machines.state_machine import StateMachine
from comitia.node.application import HostAPI
from comitia.node.config import TIMEOUT_MS
from comitia.protocols.pbft.messages import ReadOnly
from comitia.service.outcome import NotExecuted, Reason
from comitia.service.replicated import ReplicatedService

SMALL_REPLY_BYTES = 1 << 10
"""Replies of up to this many bytes are sent by every replica."""
MAX_CLOCK_SKEW_MS = 86_400_000
"""A client's time may be this far ahead of this machine's clock: either of the two may be wrong."""


def is_authorized(client: NodeId, operation: bytes) -> bool:
    """Return whether `client` may have this batch executed.

    No client may act in the name of another.  The time in the batch is checked as well (PBFT,
    section 4.6), since the machine's time never goes back: otherwise one client could make all keys
    expire, or no key ever after.
    """
    batch = decode_raw_batch(operation)
    latest_ms = time.time_ns() // 1_000_000 + MAX_CLOCK_SKEW_MS
    return batch is not None and batch.origin == client and batch.time_ms <= latest_ms


class TentativeBatch(NamedTuple):
    """A client's batch that was executed tentatively, when it had prepared."""

    value: bytes
    client: NodeId
    timestamp: int
    vote: bytes


class ReplicaService(ReplicatedService):
    """A `ReplicatedService` of one replica, for clients of its own and for those that ask all
    replicas."""

    def __init__(
        self,
        machine: StateMachine,
        reads: Literal["lease", "index", "stale"] = "lease",
        deadline_ms: int = TIMEOUT_MS,
    ) -> None:
        super().__init__(machine, reads, deadline_ms)
        self._new_reads: list[tuple[NodeId, ReplicaQuery]] = []  # the reads of clients in this turn
        self._pending_reads: dict[
            int, list[tuple[NodeId, ReplicaQuery]]
        ] = {}  # asked of the node, by token
        self._tentative: dict[Slot, TentativeBatch] = {}

    # Events of the Redis databases, for programs that embed a replica.

    @property
    def _databases(self) -> Redis:
        databases = find_machine(self.machine, Redis)
        assert databases is not None, self.machine
        return databases

    def listen(self, hear: Callable[[Any], None] | None) -> None:
        """Call `hear` with the keys that were touched, after each batch."""
        self._databases.listen(hear)

    def subscribe(self, deliver: Callable[[Any], None] | None) -> None:
        """Call `deliver` with the published messages, after each batch."""
        self._databases.subscribe(deliver)

    def track(self, warn: Callable[[Any], None] | None) -> None:
        """Call `warn` with the changed keys, before clients have their replies."""
        self._databases.track(warn)

    @property
    def events(self) -> str:
        """Return which changes of keys are published automatically."""
        return self._databases.events

    def attach(self, host: HostAPI) -> None:
        super().attach(host)
        self.write_refused(None)

    def apply(self, slot: Slot, value: bytes) -> None:
        early = self._tentative.pop(slot, None)
        if early is not None:
            assert early.value == value, f"slot {slot} was foreseen to be another batch"
            return
        super().apply(slot, value)
        self._reply_to_client(decode_raw_batch(value))

    def _reply_to_client(self, batch: RawBatch | None) -> None:
        """Send the result to the client that has signed `batch` for itself."""
        if batch is not None and batch.origin < 0 and self.member:
            self._send_result(
                batch.origin,
                timestamp(batch.incarnation, batch.sequence),
                self._is_replier(batch.sequence),
            )

    # Tentative execution: section 5.1.

    @property
    def ahead(self) -> bool:
        return bool(self._tentative)

    def execute_tentatively(self, slot: Slot, value: bytes, vote: bytes) -> None:
        """Execute the batch of a client that asks all replicas, and send it the result.

        Not while clients of this member alone are served: they only get results of decided batches.
        """
        batch = decode_raw_batch(value)
        watched = self._stale or self.intake.commands or getattr(self.machine, "is_heard", False)
        follows = self.member and slot == self.host.applied + len(self._tentative) + 1
        if batch is not None and batch.origin < 0 and follows and not watched:
            super().apply(slot, value)
            at = timestamp(batch.incarnation, batch.sequence)
            self._tentative[slot] = TentativeBatch(value, batch.origin, at, vote)
            self._reply_to_client(batch)

    def restore(self, chunks: Iterable[bytes]) -> None:
        self._tentative.clear()
        super().restore(chunks)

    def _is_replier(self, number: int) -> bool:
        """Return whether this replica is to send the whole reply, and not only its digest."""
        return designated_replier(self.host.view.voters, number) == self.member

    def application_message(self, src: NodeId, payload: bytes) -> None:
        """A client asks again.  Messages of other members are ignored here: they may lie."""
        if src > 0 or not self.member:
            return
        try:
            ask: ReplicaQuery = decode_query(payload)
        except msgspec.MsgspecError:
            return  # nonsense gets no answer
        if ask.timestamp == MEMBERSHIP_QUERY:
            self._send_membership(src)
        elif ask.commands:
            self._new_reads.append((src, ask))
            self.host.wake()
        else:
            self._send_result(src, ask.timestamp, True)

    # Read-only requests: section 5.1.

    def requests(self) -> list[Request]:
        requests = super().requests()
        came, self._new_reads = self._new_reads, []
        for epoch in sorted({ask.epoch for _, ask in came}):
            self._token += 1
            self._pending_reads[self._token] = [
                (src, ask) for src, ask in came if ask.epoch == epoch
            ]
            requests.append(ReadOnly(self._token, epoch))
        return requests

    def answered(self, request: Request, result: object) -> None:
        if isinstance(request, ReadOnly):
            for client, ask in self._pending_reads.pop(request.token):
                self._answer_read(client, ask)
        else:
            super().answered(request, result)

    def refused(self, request: Request, reason: str) -> None:
        if isinstance(request, ReadOnly):
            del self._pending_reads[request.token]  # the others suffice, or the client orders it
        else:
            super().refused(request, reason)

    def _answer_read(self, client: NodeId, ask: ReplicaQuery) -> None:
        """Send `client` the answer to its reads; nothing, if they would change the data."""
        machine, packed = self.sessions.machine, b""
        if all(map(only_reads, ask.commands)) and not machine.due(ask.time_ms):
            packed = pack(machine.read(ask.commands, ask.time_ms))
        self._send(client, ask.timestamp, packed, self._is_replier(ask.timestamp), 0)

    def _send_membership(self, client: NodeId) -> None:
        """Send `client` the list of members."""
        members = tuple(ReplicaInfo(*each) for each in self.host.roster)
        configuration = getattr(self.host.node, "configuration", None)
        if configuration is not None and len(members) == len(self.host.view.voters):
            packed = encode(Membership(configuration.epoch, members))
            self._send(client, MEMBERSHIP_QUERY, packed, True, 0)

    def _send_result(self, client: NodeId, timestamp: int, fully: bool) -> None:
        """Send `client` the earlier answer to its request, if there was one."""
        incarnation, sequence = batch_of(timestamp)
        newest = self.sessions.incarnation(client)
        replies = self.sessions.replies(client, incarnation, sequence)
        early = [each for each in self._tentative.values() if each.client == client]
        if replies is None and (newest <= incarnation or early):
            return
        packed = b"" if replies is None else pack(replies)
        vote = next((each.vote for each in early if each.timestamp == timestamp), b"")
        self._send(client, timestamp, packed, fully, newest, vote)

    def _send(
        self,
        client: NodeId,
        timestamp: int,
        packed: bytes,
        fully: bool,
        newest: int,
        vote: bytes = b"",
    ) -> None:
        now_ms = time.time_ns() // 1_000_000
        reply = ReplicaReply(
            timestamp,
            digest(packed) + vote if packed else b"",
            packed if fully or len(packed) <= SMALL_REPLY_BYTES else None,
            newest,
            now_ms,
            len(packed),
            self.sessions.machine.due(
                now_ms if timestamp == MEMBERSHIP_QUERY else self.sessions.time_ms
            ),
        )
        self.host.send_application(client, encode(reply))

    def write_refused(self, reason: str | None) -> None:
        super().write_refused(reason)
        options = getattr(self._node, "options", None)
        if self.no_writes is None and not getattr(options, "members_ask", True):
            self.no_writes = NotExecuted(
                Reason.ELSEWHERE,
                "this replica alone cannot write, for it might lie; clients are served by a "
                "gateway: comitia gateway",
            )
