"""The normal case: section 4.2.  The primary orders requests, and a quorum votes in two rounds.

All requests of an event-loop turn go into one batch, and several batches are in flight at once.  A
replica counts its own votes at once, before they are on disk.  This is safe, because no resulting
message is sent until they are.  So a replica that receives a batch together with the others' votes
can prepare and commit it in one turn.
"""

from __future__ import annotations

from typing import TypeVar

from comitia.kernel import Map, Message, NodeId, Out, received
from comitia.protocols.pbft.messages import (
    Batch,
    Commit,
    Committed,
    Prepare,
    Prepared,
    PrePrepare,
    Proposal,
    Status,
    digest,
    size_of,
)
from comitia.protocols.pbft.section import Section

V = TypeVar("V", Prepare, Commit)


def is_lie(known: Prepare | Commit | PrePrepare, other: Prepare | Commit | PrePrepare) -> bool:
    """Are these two votes for one sequence number an equivocation: from the same replica in the
    same view, but for different batches?
    """
    return (known.view, known.replica) == (other.view, other.replica) and (
        known.digest != other.digest
    )


class NormalCase(Section):
    """Handles PRE-PREPARE, PREPARE and COMMIT."""

    # The primary.

    def order(self, out: Out) -> None:
        """At the end of the primary's event-loop turn, send PRE-PREPAREs for the queued
        requests.
        """
        self.last = max(self.last, self.executed.sequence)
        while self.queue and self.is_primary and self.may_order():
            batch = self.next_batch()
            if not self.has_room(batch, self.window_bytes // 2):
                if not self.lacks_checkpoint():
                    break
                batch = ()
            self.queue = self.queue[len(batch) :]
            self.last += 1
            chosen = self.signed(PrePrepare(self.view, self.last, digest(batch), self.id))
            proposal = Proposal(chosen, batch)
            self.accept(proposal)
            out.broadcast(self.others, proposal)
            self.check(self.last, out)

    def lacks_checkpoint(self) -> bool:
        """Should the primary propose null requests (no-ops) to reach the next checkpoint?

        Called when a large batch does not fit into the log until a checkpoint frees space.  Only
        executing more batches leads to a checkpoint, so without the no-ops an idle primary would
        wait for ever.
        """
        if self.last % self.options.checkpoint_every == 0 or not self.executed.unchecked:
            return False
        return self.last == self.executed.sequence or not self.accepted[self.last].batch

    def may_order(self) -> bool:
        """May the primary propose another batch?  It limits the batches in flight, and uses only
        the lower half of the sequence numbers between the water marks (section 4.3).

        The upper half is a margin for backups whose water marks lag: they drop batches above their
        high water mark.
        """
        under_way = self.last - self.executed.sequence
        room = self.last < self.low + self.options.window // 2
        return room and under_way < self.options.parallel

    def next_batch(self) -> Batch:
        size = count = 0
        for request in self.queue:
            size += size_of(request)
            if count and size > self.options.max_message_bytes:
                break
            count += 1
        return self.queue[:count]

    # The backups.

    @received(Proposal)
    def on_pre_prepare(self, src: NodeId, message: Proposal, out: Out) -> None:
        """Accept a valid PRE-PREPARE and send PREPARE, unless one was already accepted for this
        view and sequence number.
        """
        chosen = message.pre_prepare
        if (
            self.entered
            and chosen.view == self.view
            and chosen.replica == self.primary_of(self.view) != self.id
            and self.is_in_window(chosen.sequence)
            and chosen.sequence not in self.accepted
            and self.has_room(message.batch, self.window_bytes)
            and digest(message.batch) == chosen.digest
            and self.is_from(src, chosen)
            and self.is_genuine(message.batch)
        ):
            self.accept(message)
            self.send_prepare(chosen, out)
            return
        known = self.accepted.get(chosen.sequence)
        if known is not None and is_lie(known.pre_prepare, chosen) and self.is_from(src, chosen):
            self.suspect(chosen.replica, "gave two batches one sequence number")

    def send_prepare(self, chosen: PrePrepare, out: Out) -> None:
        vote = self.signed(Prepare(chosen.view, chosen.sequence, chosen.digest, self.id))
        out.broadcast(self.others, vote)
        self.on_prepare(self.id, vote, out)

    # All replicas.

    @received(Prepare)
    def on_prepare(self, src: NodeId, message: Prepare, out: Out) -> None:
        proof = self.prepared.get(message.sequence)
        late = proof is not None and proof.pre_prepare.view >= message.view
        self.prepares = self.counted(self.prepares, src, message, late)
        if not late:
            self.check(message.sequence, out)

    @received(Commit)
    def on_commit(self, src: NodeId, message: Commit, out: Out) -> None:
        late = message.sequence <= self.executed.sequence
        self.commits = self.counted(self.commits, src, message, late)
        if not late:
            self.check(message.sequence, out)

    def may_wait(self, message: Message) -> bool:
        """May the runtime delay `message` until this replica has other input?

        True for a vote that comes too early or too late to complete a quorum, and for the STATUS of
        a replica that is not stuck.
        """
        if not isinstance(message, Prepare | Commit):
            return isinstance(message, Status) and not message.stuck
        number, proof = message.sequence, self.prepared.get(message.sequence)
        has_prepared = proof is not None and proof.pre_prepare.view >= message.view
        if isinstance(message, Prepare):
            return has_prepared or number not in self.accepted
        return not has_prepared or number <= self.executed.sequence

    def counted(
        self, votes: Map[int, Map[NodeId, V]], src: NodeId, vote: V, late: bool
    ) -> Map[int, Map[NodeId, V]]:
        """Return `votes` with `vote` added if it is valid, even if its PRE-PREPARE or NEW-VIEW has
        not arrived yet.

        At most one vote is kept per member and sequence number, whatever a Byzantine node sends.
        `late` means that there are enough votes already.  Then `vote` is not added, but only
        checked for a conflict with its sender's earlier vote (equivocation).
        """
        there = votes.get(vote.sequence, Map())
        known = there.get(vote.replica)
        if known is not None and is_lie(known, vote) and self.is_from(src, vote):
            self.suspect(vote.replica, "voted for two batches at one sequence number")
        if late or (known is not None and known.view >= vote.view):
            return votes
        current = vote.view >= self.view and self.is_current(vote.view)
        if not current or not self.is_in_window(vote.sequence):
            return votes
        if not (vote.replica == src == self.id or self.is_from(src, vote)):
            return votes
        return votes.set(vote.sequence, there.set(vote.replica, vote))

    def matching(self, votes: Map[int, Map[NodeId, V]], chosen: PrePrepare) -> tuple[V, ...]:
        """Return those of `votes` that match the view, sequence number and digest of the
        PRE-PREPARE `chosen`.
        """
        there = votes.get(chosen.sequence, Map())
        return tuple(
            vote
            for _, vote in sorted(there.items())
            if vote.view == chosen.view and vote.digest == chosen.digest
        )

    def check(self, sequence: int, out: Out) -> None:
        """Count the votes for the batch at `sequence`.  Send COMMIT once it is prepared, and
        execute it, in order, once a quorum has sent COMMITs (the paper's committed-local).
        """
        proposal = self.accepted.get(sequence)
        if proposal is None or not self.entered:
            return
        chosen, proof = proposal.pre_prepare, self.prepared.get(sequence)
        if proof is None or proof.pre_prepare.view < self.view:
            prepares = self.matching(self.prepares, chosen)
            prepares = tuple(vote for vote in prepares if vote.replica != chosen.replica)
            if len(prepares) < self.quorum - 1:
                return
            proof = Prepared(chosen, proposal.batch, self.proof_of(prepares, self.quorum - 1))
            self.prepared = self.prepared.set(sequence, proof)
            self.send_commit(chosen, out)
        if sequence <= self.executed.sequence:
            return
        commits = self.matching(self.commits, chosen)
        if self.may_end(proposal.batch):
            commits = tuple(filter(self.is_signed, commits))
        if len(commits) >= self.quorum:
            done = Committed(proposal.batch, self.proof_of(commits, self.quorum))
            self.committed = self.committed.set(sequence, done)
            self.execute_committed(out)

    def send_commit(self, chosen: PrePrepare, out: Out) -> None:
        vote = self.commit_to(chosen)
        if vote is not None:
            self.write_archive()  # the vote may imply that all earlier batches are executed
            out.broadcast(self.others, vote)
            self.on_commit(self.id, vote, out)

    def execute_committed(self, out: Out) -> None:
        """Execute committed batches in order, each only after all lower sequence numbers."""
        while (done := self.committed.get(self.executed.sequence + 1)) is not None:
            if self.entered:
                self.failures = 0
            self.perform(done, out)
        self.commit_next(out)
