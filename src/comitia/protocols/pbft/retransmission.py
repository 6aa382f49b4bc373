"""Retransmission: replicas repeat lost messages (TOCS 2002, section 5.2).

Replicas report their progress to each other even when idle, so that one that missed the last
request learns of it.  A replica that lags receives the missing batches with their proofs, and so
need not trust the sender.

When it has executed them it asks for more at once, and so catches up as fast as it can.

Large messages get time to arrive before they are repeated: copies would only delay them, and those
queued behind them, until the replicas believed the primary dead.
"""

from __future__ import annotations

from comitia.kernel import BYTES_A_MS, NodeId, Out, fired, received
from comitia.protocols.pbft.messages import (
    CatchUp,
    Committed,
    State,
    Status,
    carried_by,
    size_of,
    weight_of,
)
from comitia.protocols.pbft.section import Section
from comitia.protocols.pbft.state import LONGEST_BEATS

SOURCE_TICKS = 30
"""How many ticks a replica asks the same member for a snapshot before it tries another."""

REMINDERS = 16
"""The most requests resent at once, the oldest first: many may wait in a view change."""
SAVED_TICKS = 10
"""The ticks between repeated SAVEDs, for replicas that cannot yet prove their snapshots."""


def weight(committed: Committed) -> int:
    """Return the size of a batch with its proof, in bytes."""
    signatures = sum(len(vote.signature) + len(vote.digest) for vote in committed.commits)
    return signatures + sum(map(size_of, committed.batch))


class CatchingUp(Section):
    """Exchanges STATUS messages, and resends what other replicas lack."""

    @fired("status")
    def on_status_timer(self, out: Out) -> None:
        out.set_timer("status", after=(self.options.status_ms, self.options.status_ms))
        self.write_archive()
        at = self.executed.sequence
        stuck, self.executed_before = at == self.executed_before, at
        self.ticks += 1
        # Include non-members, but never answer them at once: two replicas that regard each other as
        # non-members would exchange STATUS for ever.
        out.broadcast(sorted({*self.others, *self.guests}), self.status(stuck))
        self.tell_succession(out)
        if self.id not in self.members:
            return
        self.remind(out)
        if not self.entered:
            self.tell_again(out)
        elif stuck:
            self.repeat(out)
        for _, told in sorted(self.checkpoints.items()):
            if self.id in told:
                out.broadcast(self.others, told[self.id])
        if self.offered is not None or not self.proof or self.ticks % SAVED_TICKS == 0:
            self.send_saved(out)
        if self.ticks % SAVED_TICKS == 0:
            self.repeat_saved(self.ticks // SAVED_TICKS, out)

    def status(self, stuck: bool) -> Status:
        """Return a report of this replica's progress."""
        return Status(
            self.view,
            self.entered,
            self.low,
            self.executed.sequence,
            stuck,
            self.source,
            self.forgotten,
        )

    @property
    def source(self) -> NodeId:
        """The member to ask for a snapshot; it changes every SOURCE_TICKS ticks."""
        others = self.others or self.members
        return others[self.ticks // SOURCE_TICKS % len(others)]

    def beats(self, weight: int) -> int:
        """Return how many ticks of the status timer a message of `weight` bytes may take to
        arrive.
        """
        return min(1 + weight // (BYTES_A_MS * self.options.status_ms), LONGEST_BEATS)

    def is_time(self, weight: int) -> bool:
        """Should a message of `weight` bytes be retransmitted now?  The larger the message, the
        more ticks of the periodic STATUS timer pass between retransmissions.
        """
        return self.ticks % self.beats(weight) == 0

    def is_overdue(self, arrival: int, weight: int) -> bool:
        """Has a client request waited long enough to be resent now?  `arrival` is its position in
        the order of arrival, and `weight` its size in bytes; larger requests wait longer.
        """
        return self.is_time(weight) and arrival <= self.arrived[self.beats(weight) - 1]

    def tell_again(self, out: Out) -> None:
        """Resend this replica's VIEW-CHANGE with exponential backoff, since it may be large.
        Called on each tick of the status timer.
        """
        self.waits += 1
        carried = 0 if self.told is None else carried_by([self.told])
        if self.waits >= max(1 << min(self.tellings, 6) >> 1, self.beats(carried)):
            self.waits = 0
            self.send_view_change(self.others, out)

    def repeat(self, out: Out) -> None:
        """Repeat this replica's votes for batches that are not executed yet."""
        for number, proposal in self.accepted.items():
            if number <= self.executed.sequence:
                continue
            chosen = proposal.pre_prepare
            if self.is_primary:
                keys = [(request.client, request.timestamp) for request in proposal.batch]
                arrival = max(
                    (self.waiting[key][0] for key in keys if key in self.waiting), default=0
                )
                if self.is_overdue(arrival, weight_of(proposal.batch)):
                    out.broadcast(self.others, proposal)
            else:
                self.send_prepare(chosen, out)
            proof = self.prepared.get(number)
            if proof is not None and proof.pre_prepare.view == self.view:
                self.send_commit(chosen, out)

    def remind(self, out: Out) -> None:
        """Resend client requests that have waited too long for execution (section 4.1).

        This replica forwards other clients' requests to the primary.  It does so even if a request
        came from the primary, because a Byzantine client may have sent it to only some replicas.

        The replica broadcasts its own requests, because it may have started a view change alone and
        so have no primary, while the others continue in the old view.
        """
        passes_on, told = self.entered and not self.is_primary, 0
        for arrival, request in sorted(self.waiting.values(), key=lambda item: item[0]):
            if arrival > self.arrived[0] or told == REMINDERS:
                break
            if not self.is_overdue(arrival, size_of(request)):
                continue
            if request.client == self.id:
                out.broadcast(self.others, request)
            elif passes_on:
                out.send(self.primary_of(self.view), request)
            told += passes_on or request.client == self.id
        self.arrived = (self.arrivals, *self.arrived[:-1])

    @received(Status)
    def on_status(self, src: NodeId, message: Status, out: Out) -> None:
        tick, before = self.whereabouts.get(src, (-1, -1))
        self.whereabouts = self.whereabouts.set(src, (self.ticks, message.executed))
        self.hear_of_member(src, message, out)
        if tick != self.ticks:  # otherwise `src` has just received all but the next batches
            self.tell_where_we_are(src, message, out)
        if message.stuck:
            self.send_executed(src, message, message.executed > before, out)

    def tell_where_we_are(self, src: NodeId, message: Status, out: Out) -> None:
        """Answer a STATUS from `src` with whatever `src` lacks: the proof of the stable checkpoint,
        the current NEW-VIEW, and (if replicas use MACs) this replica's votes.
        """
        if src in self.members and self.id in self.members:
            self.hear_of_view(src, message, out)
            if self.by_macs:
                self.hear_stable(src, message, out)
            elif message.stable < self.low and self.checkpoint.proof:
                out.send(src, self.checkpoint)
            behind = message.view < self.view or (message.view == self.view and not message.entered)
            begun = self.new_view if behind else None
            if begun is not None and self.is_time(carried_by(begun.view_changes)):
                out.send(src, begun)
        if message.stuck and self.by_macs and self.entered and message.view == self.view:
            self.vote_again(src, message, out)

    def send_executed(self, src: NodeId, message: Status, goes_on: bool, out: Out) -> None:
        """Send the lagging replica `src` the executed batches that it lacks, or a snapshot if they
        were compacted.

        `goes_on` is true if `src` has made progress since its last STATUS.  If it has not, a large
        batch may still be in transit, and is resent only at longer intervals.
        """
        first = message.executed + 1
        self.write_archive()
        if self.archive.first <= first <= self.archive.last:
            last, _ = self.archive.fitting(first, weight, self.options.max_message_bytes)
            batches = self.archive.slice(first, last)
            if last > first or goes_on or self.is_time(weight(batches[0])):
                out.send(src, CatchUp(batches))
        elif first < self.archive.first and message.source == self.id and self.proof:
            out.send_snapshot(src, State(self.saved, self.proof, self.content))

    @received(CatchUp)
    def on_catch_up(self, src: NodeId, message: CatchUp, out: Out) -> None:
        """Catch up by executing the committed batches that another replica has sent.  A commit
        certificate is valid whichever view this replica is in.
        """
        before = self.executed.sequence
        if self.by_macs:
            self.hear_committed(src, message, out)
        else:
            for committed in message.committed:
                number = committed.commits[0].sequence if committed.commits else 0
                if number == self.executed.sequence + 1 and self.is_committed(committed):
                    self.perform(committed, out)
            self.execute_committed(out)
        # without proofs f + 1 replicas must report the next batch
        if self.executed.sequence > before:
            out.broadcast(self.others if self.by_macs else (src,), self.status(stuck=True))
