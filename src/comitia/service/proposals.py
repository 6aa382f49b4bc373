"""This member's batches on their way through the log, in the order of their numbers.

A batch without an answer is sent again unchanged: sessions ensure that it cannot take effect twice
(`comitia.machines.sessions`).

Heartbeats and votes share disks and connections with batches.  So two limits hold for the batches
under way: one at the member that sends them, and one at the leader for those of all members.  More
batches would not be decided sooner, and could cost the leader its office.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import Iterator, Sequence

import msgspec

from comitia.kernel import NodeId, Propose, Record
from comitia.machines.reply import Reply
from comitia.machines.sessions import Batch, BatchStatus, SessionTable, decode_batch, with_timestamp
from comitia.node.application import HostAPI
from comitia.service.batching.coalescing import Coalescing
from comitia.service.batching.pending import RESEND_MS, InFlightBatch, PendingBatch
from comitia.service.batching.proposal_rule import ProposalRule

MAX_SENT = 2 << 20
"""With this many bytes of unanswered batches, this member sends no more."""
MAX_PROPOSED = 4 << 20
"""The most bytes that the leader has under way, unless a single batch is longer."""
STUCK_S = 1.0
"""When nothing was decided for this long, proposed batches may be lost, and no longer count."""

_FORWARD, _REFUSED = b"F", b"R"  # the first byte of messages between services


class _BatchRefusal(Record):
    """Tells the member that sent a batch: this copy of it was certainly not appended."""

    incarnation: int
    sequence: int


_decode_refused = msgspec.msgpack.Decoder(_BatchRefusal).decode


class ProposalQueue:
    """Batches without a reply; `leader` is the member that receives them, if any."""

    def __init__(
        self, sessions: SessionTable, coalescing: Coalescing, pacing: ProposalRule
    ) -> None:
        self.sessions, self.coalescing, self.pacing = sessions, coalescing, pacing
        self.member: NodeId = 0
        self.leader: NodeId | None = None
        self.batches: deque[InFlightBatch] = deque()
        self.again = False
        """Whether all batches must be sent again in the next turn."""
        self._incarnation = 0  # chosen when the first batch is made
        self._next = 1  # sequence
        self._patience_ms = 0  # not before this moment
        self._sent = 0  # bytes in `batches`
        self._proposed = 0  # bytes proposed here for all members, and not decided yet
        self.held: deque[bytes] = deque()
        """The batches of all members that wait here, at the leader, to be proposed."""
        self._moved_s = 0.0  # the time of the last proposal or decision
        self.for_others = False
        """Whether other members wait for the decision of batches that were handed in here."""
        self._timer: asyncio.TimerHandle | None = None  # until the next round begins

    def attach(self, host: HostAPI) -> None:
        """Set the host, before anything is sent."""
        self._host, self.member = host, host.node.id

    def answers_soon(self) -> bool:
        """Return whether the newest batch is answered in less time than a batch costs members."""
        return bool(self.batches) and self.coalescing.answers_soon(self.batches[-1].sent_s)

    def follow(self, leader: NodeId | None) -> None:
        """Send the batches under way to `leader`, if it is new or has asked for them."""
        if leader != self.leader or self.again:
            if leader != self.leader:
                self._proposed = 0
                if self.leader == self.member:
                    self.held.clear()  # every member sends its batches to the next leader
            self.leader, self.again = leader, False
            for outgoing in self.batches:
                self._send(outgoing)

    @property
    def has_room(self) -> bool:
        """Return whether another batch may be sent."""
        return self._sent < MAX_SENT

    def send(self, gathered: PendingBatch) -> None:
        """Make a batch of `gathered`."""
        self._sent += gathered.size
        if not self._incarnation:
            heard_of = self.sessions.incarnation(self.member)
            self._incarnation = max(self._host.now_ms(), heard_of + 1)
        outgoing = InFlightBatch(self._next, gathered)
        self._next += 1
        self.batches.append(outgoing)
        self._send(outgoing)

    def _send(self, outgoing: InFlightBatch) -> None:
        if (leader := self.leader) is None:
            return
        outgoing.sent(now_ms := self._host.now_ms())
        value = self.sessions.encode(
            Batch(
                self.member,
                self._incarnation,
                outgoing.sequence,
                self.batches[0].sequence,
                now_ms,
                outgoing.gathered.commands,
            )
        )
        if leader == self.member:
            self.held.append(value)
            self.pacing.came(leader, outgoing.sent_s)
        else:
            self._host.send_application(leader, _FORWARD + value)

    def proposals(self) -> list[Propose]:
        """Return the batches for which there is room, in order: an overtaking one arrives early."""
        if not self.has_proposals:
            return []
        found: list[Propose] = []
        while self.held and self._next_fits():
            value = self.held.popleft()
            self._proposed += len(value)
            found.append(Propose(value))
        self._moved_s = time.monotonic()
        self.pacing.proposed(len(found), self._moved_s)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        return found

    @property
    def has_proposals(self) -> bool:
        """Whether the leader holds a batch that it may propose now."""
        if not self.held:
            return False
        now_s = time.monotonic()
        undecided = self._proposed > 0 and now_s <= self._moved_s + STUCK_S
        if wait_s := self.pacing.wait_s(len(self.held), undecided, now_s):
            if self._timer is None and wait_s < math.inf:
                self._timer = asyncio.get_running_loop().call_later(wait_s, self._waited)
            return False
        if not undecided:
            self._proposed = 0
        return self._next_fits()

    def _next_fits(self) -> bool:
        return not self._proposed or self._proposed + len(self.held[0]) <= MAX_PROPOSED

    def _waited(self) -> None:
        self._timer = None
        self._host.wake()

    def decided(self, size: int, batch: Batch | None = None) -> None:
        """A value of `size` bytes was decided, or refused: there may be room for another."""
        if self._proposed:
            self._proposed = max(0, self._proposed - size)
            self._moved_s = time.monotonic()
            if batch is not None:
                self.pacing.decided(batch.origin, len(batch.commands), self._moved_s)
            if not self._proposed:
                self.pacing.drained(len(self.held), self._moved_s)
        if not (self._proposed or self.held):
            self.for_others = False

    def send_late(self, now_ms: int) -> None:
        """Send the refused batches again, and the first of those without an answer for long."""
        for outgoing in list(self.batches):
            if outgoing.refused:
                self._send(outgoing)
        # Of the batches without an answer, the first is enough: if it was lost, it makes the
        # members ask for the others (they arrive early); if the cluster is only slow, more copies
        # would make it slower.
        if self.batches and self.batches[0].resend_ms < now_ms:
            self._send(self.batches[0])

    def on_message(self, src: NodeId, payload: bytes) -> None:
        """Handle another member's batch to propose, or its message about one of ours."""
        if payload.startswith(_FORWARD):
            self.held.append(with_timestamp(payload[1:], self._host.now_ms()))
            self.pacing.came(src, time.monotonic())
            self.for_others = True
        elif payload.startswith(_REFUSED):
            try:
                refused = _decode_refused(memoryview(payload)[1:])
            except msgspec.MsgspecError:
                return  # from another version: the batch is sent again in time
            self._on_refused(refused.incarnation, refused.sequence)

    def refused(self, value: bytes) -> None:
        """The protocol did not accept a batch: inform the member that sent it."""
        self.decided(len(value))
        if (batch := decode_batch(value)) is None:
            return
        if batch.origin == self.member:
            self._on_refused(batch.incarnation, batch.sequence)
        else:
            refused = msgspec.msgpack.encode(_BatchRefusal(batch.incarnation, batch.sequence))
            self._host.send_application(batch.origin, _REFUSED + refused)

    def _on_refused(self, incarnation: int, sequence: int) -> None:
        if incarnation == self._incarnation and self.batches:
            place = sequence - self.batches[0].sequence
            if 0 <= place < len(self.batches):
                self.batches[place].copies -= 1
                self.batches[place].refused = True

    def take(self, batch: Batch) -> PendingBatch | None:
        """Return and forget the commands of `batch`, if clients wait for its replies."""
        if batch.origin != self.member or batch.incarnation != self._incarnation:
            return None  # from another member, or from an earlier process of this one
        # In order: earlier batches were executed too, or given up.
        if not self.batches or self.batches[0].sequence != batch.sequence:
            return None
        first = self.pop()
        self.coalescing.answered(first.sent_s)
        return first.gathered

    def pop(self) -> InFlightBatch:
        """Remove and return the first batch, which is done or given up."""
        first = self.batches.popleft()
        self._sent -= first.gathered.size
        return first

    def settle(self, batch: Batch, fate: BatchStatus) -> None:
        """A batch of this member was not executed at its turn: make sure that it will be."""
        if batch.incarnation != self._incarnation:
            return
        if fate is BatchStatus.EARLY and self._host.now_ms() >= self._patience_ms:
            # An earlier batch is lost: send all again, in order, once for all that arrive early.
            self._patience_ms = self._host.now_ms() + RESEND_MS
            self.again = True
        elif fate is BatchStatus.OUTDATED:
            self._renumber()

    def _renumber(self) -> None:
        """A later incarnation than ours is known: the clock was set back before we started.

        No batch of ours will ever be executed under this number, so each may get another.
        """
        self._incarnation = self.sessions.incarnation(self.member) + 1
        for sequence, outgoing in enumerate(self.batches, 1):
            outgoing.sequence = sequence
            outgoing.copies = outgoing.sends = 0
        self._next = len(self.batches) + 1
        self.again = True

    def restored(self) -> Iterator[tuple[PendingBatch, Sequence[Reply]]]:
        """Sessions came with a snapshot: yield the batches executed by then, with their replies."""
        if self._incarnation and self.sessions.incarnation(self.member) > self._incarnation:
            self._renumber()
        while self.batches:
            sequence = self.batches[0].sequence
            replies = self.sessions.replies(self.member, self._incarnation, sequence)
            if replies is None:
                break
            yield self.pop().gathered, replies
