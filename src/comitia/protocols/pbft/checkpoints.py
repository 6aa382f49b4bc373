"""Execution, checkpoints and garbage collection: sections 4.2 and 4.3.

The paper's checkpoints contain a digest of the state machine's state, but the runtime (`Host`)
supplies none.  Since the executed batches determine that state, checkpoints here contain a digest
of all those batches instead.  This digest also covers the table of timestamps that detects
duplicate requests.
"""

from __future__ import annotations

from comitia.kernel import Map, NodeId, Out, received, replace
from comitia.protocols.pbft.messages import Checkpoint, Committed, Stable, digest
from comitia.protocols.pbft.section import Section
from comitia.protocols.pbft.state import WISH, above, execute


class Checkpoints(Section):
    """Executes batches, takes checkpoints, and discards batches that are no longer needed."""

    def perform(self, committed: Committed, out: Out) -> None:
        """Execute the batch in `committed`, a commit certificate for the next sequence number."""
        self.confirm(committed, out)
        self.unwritten += (committed,)
        epoch = self.configuration.epoch
        self.hand_over(committed, out)
        self.committed = above(self.committed, self.executed.sequence)
        if self.configuration.epoch != epoch:
            self.begin_configuration(out)

    def hand_over(self, committed: Committed, out: Out) -> None:
        """Deliver the operations of a committed batch to the state machine, skipping duplicates.
        Answer the reads that waited for this batch, and take a checkpoint if one is due.
        """
        slot = self.executed.slot
        executed, new = execute(self.executed, committed.batch)
        self.adopt(self.with_wishes(executed, new))
        for request in new:
            if request.operation:
                slot += 1
                if slot > self.snapshot:
                    ours = request.operation.startswith(WISH)
                    out.deliver(slot, b"" if ours else request.operation)
            elif request.client == self.id:
                self.answer_asked(request.timestamp, slot, out)
        self.forget_executed({request.client for request in new})
        if self.is_checkpoint_due():
            self.write_archive()
            self.executed = replace(self.executed, unchecked=0)
            self.keep_state(out)
            self.send_checkpoint(out)

    def is_checkpoint_due(self) -> bool:
        """Is a checkpoint due after the batch just executed?  One is due after a fixed number of
        batches, after enough bytes, and after a membership change.  All replicas reach the same
        answer.
        """
        every, now = self.options.checkpoint_every, self.executed
        due = now.sequence % every == 0 or now.unchecked >= self.window_bytes // 4
        return due or self.has_ended

    def keep_state(self, out: Out) -> None:
        """At a checkpoint, ask the runtime (`Host`) for a snapshot if one is due.  One is due when
        enough bytes were executed since the last snapshot.  One is also due after a membership
        change, for the new members to start from.

        Both conditions depend only on the executed batches, so a snapshot is due at the same
        checkpoint on all replicas.  A replica that writes too slowly skips some snapshots
        (`snapshot_schedule.py`).
        """
        if not self.pass_moment():
            return
        now = self.executed
        again = self.resumed is not None
        taken = now.slot == self.resumed if again else self.moments.is_taken(self.unproved)
        taken = taken or (self.has_ended and not again)  # newcomers need it, if the host has time
        if now.slot > self.snapshot and taken:
            self.kept = (*self.kept, now)
            out.keep(now.slot)

    def pass_moment(self) -> bool:
        """If a snapshot is due at the checkpoint just reached, record that in the snapshot schedule
        and return True.  One is due after `snapshot_bytes` of batches, and after a membership
        change.
        """
        now = self.executed
        large = now.weight >= self.options.snapshot_bytes or self.has_ended
        if not large or now.slot == now.kept:
            return False
        self.moments = self.moments.then(now.kept, now.slot)
        self.executed = replace(now, kept=now.slot, weight=0)
        return True

    def execute_again(self, out: Out) -> None:
        """After a restart, deliver the executed batches that are stored on disk (`archive`) to the
        state machine again.

        The replay may pass several points at which a snapshot is due, but it is too fast for more
        than one to be written.  A dry run over the batches first picks the point with the highest
        priority.
        """
        self.adopt(self.base)
        self.moments = begun = self.moments.after(self.base.slot)
        for committed in self.archive:
            executed, new = execute(self.executed, committed.batch)
            self.adopt(self.with_wishes(executed, new))
            if self.is_checkpoint_due():
                self.executed = replace(self.executed, unchecked=0)
                self.pass_moment()
        self.resumed, self.moments = self.moments.highest(self.snapshot), begun
        self.adopt(self.base)
        self.send_checkpoint(out)
        for committed in self.archive:
            self.hand_over(committed, out)
        self.resumed = None

    def answer_asked(self, timestamp: int, slot: int, out: Out) -> None:
        """Answer the reads that waited for this replica's no-op request with `timestamp`, which has
        now been executed.  Their read index is `slot`.
        """
        for asked, question in self.asked:
            if asked == timestamp:
                self.answer_questions(question, slot, out)
        self.asked = tuple(item for item in self.asked if item[0] > timestamp)

    def send_checkpoint(self, out: Out) -> None:
        sequence = self.executed.sequence
        if sequence <= self.low:
            return  # executed again after a restart
        told = self.signed(Checkpoint(sequence, digest(self.executed), self.id))
        out.broadcast(self.members, told)

    @received(Checkpoint)
    def on_checkpoint(self, src: NodeId, message: Checkpoint, out: Out) -> None:
        sequence = message.sequence
        there = self.checkpoints.get(sequence, Map())
        # A replica repeats its own until it is stable, even after installing a state far ahead.
        if (
            not (self.is_in_window(sequence) or (self.low < sequence and src == self.id))
            or message.replica in there
            or not self.is_from(src, message)
        ):
            return
        there = there.set(message.replica, message)
        self.checkpoints = self.checkpoints.set(sequence, there)
        alike = tuple(vote for _, vote in sorted(there.items()) if vote.digest == message.digest)
        if len(alike) >= self.quorum:
            for member, vote in there.items():
                if vote.digest != message.digest:
                    self.suspect(member, "has another state than a quorum")
            self.stabilise(Stable(alike[: self.quorum]))

    @received(Stable)
    def on_stable(self, src: NodeId, message: Stable, out: Out) -> None:
        """Handle another replica's proof of a stable checkpoint.  Adopt the checkpoint if the proof
        is valid and the checkpoint is newer than this replica's.
        """
        if message.sequence > self.low and self.is_stable(message):
            self.stabilise(message)

    def stabilise(self, stable: Stable) -> None:
        """Section 4.3: adopt the checkpoint `stable`, and discard the proposals and votes up to it.

        Does nothing if this replica has not executed that far, since it may still need those
        proposals.  It will receive the checkpoint's proof again later, by retransmission
        (`CatchingUp`).
        """
        if not self.low < stable.sequence <= self.executed.sequence:
            return
        self.write_archive()
        self.checkpoint = stable
        self.accepted = above(self.accepted, stable.sequence)
        if self.by_macs:
            self.forget_prepared()
        else:
            self.prepared = above(self.prepared, stable.sequence)
        self.prepares = above(self.prepares, stable.sequence)
        self.commits = above(self.commits, stable.sequence)
        self.checkpoints = above(self.checkpoints, stable.sequence)
