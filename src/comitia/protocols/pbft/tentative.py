"""Tentative execution: section 5.1.  Replies leave one round of votes earlier.

A replica executes a batch as soon as it has *prepared* there and all earlier batches are
committed.  The reply says so, and names the view and the sequence number.  Equal replies from a
quorum, for one view and number, are worth as much as a quorum of COMMITs: the batch has prepared
at all of these replicas and is on their disks, so every later view begins with it.  Hence a client
may rely on them.  Replies from different views do not add up, since the batch may have been
replaced in between.

The replica itself keeps no tentative state.  `executed`, with its table of clients, covers only
committed batches, and so do checkpoints, snapshots and reads; replicas wait for a request until it
is committed.  If another batch is committed instead, only the state machine, with its own table of
clients, has to undo anything.

**Differs** from the paper in that f + 1 replies for a committed batch always suffice as well, and a
client that asks again receives them.  Otherwise a primary that excludes f correct replicas could
make clients wait for ever (see `read_only.py`).
"""

from __future__ import annotations

from comitia._deprecated.members import old_members
from comitia.kernel import Out
from comitia.protocols.pbft.messages import Committed
from comitia.protocols.pbft.section import Section
from comitia.protocols.pbft.state import MEMBERSHIP_PREFIX, take_new


@old_members("confirm", "foresee")
class TentativeExecution(Section):
    """Executes batches before they are committed."""

    def execute_tentatively(self, out: Out) -> None:
        """At the end of an event-loop turn, tentatively execute the next batch if it has
        prepared.
        """
        sequence = self.executed.sequence + 1
        proof = self.prepared.get(sequence) if self.options.tentative else None
        if proof is None or self.tentative_digest is not None or not self.entered:
            return
        pre_prepare = proof.pre_prepare
        new_requests = take_new(dict(self.executed.clients), proof.batch)
        if pre_prepare.view != self.view or any(
            each.operation.startswith(MEMBERSHIP_PREFIX) for each in new_requests
        ):
            return
        self.tentative_digest = pre_prepare.digest
        vote = b"%d/%d/%d" % (self.configuration.epoch, pre_prepare.view, sequence)
        operations = [request.operation for request in new_requests if request.operation]
        for slot, operation in enumerate(operations, self.executed.slot + 1):
            out.execute_tentatively(slot, operation, vote, self.quorum)

    def resolve_tentative(self, committed: Committed, out: Out) -> None:
        """Roll back the tentatively executed batch if it differs from the `committed` one."""
        tentative_digest, self.tentative_digest = self.tentative_digest, None
        if tentative_digest is not None and tentative_digest != committed.commits[0].digest:
            out.roll_back()
