"""Declares the methods by which the protocol's mixins (`Section` subclasses) call each other,
grouped by the file that implements them.
"""

from __future__ import annotations

from abc import ABC, abstractmethod

from comitia.kernel import NodeId, Out, Slot
from comitia.protocols.pbft.keys import Keys
from comitia.protocols.pbft.messages import (
    Batch,
    CatchUp,
    ClientRequest,
    Commit,
    Committed,
    Executed,
    NewView,
    PrePrepare,
    Stable,
    Status,
    UnsignedNewView,
    UnsignedViewChange,
)
from comitia.protocols.pbft.proofs import Proofs


class Section(Proofs, ABC):
    """The base of the mixins that each implement one part of the protocol.  They share the
    replica's state and the checks of proofs, and call each other through the methods declared here
    instead of importing each other.
    """

    # requests.py

    @abstractmethod
    def begin_life(self, lives: int = 1) -> None:
        """Advance the restart counter by `lives`, so that the timestamps of this replica's requests
        exceed all that it used before.

        After a lost disk, `lives` is more than 1, to skip the restarts whose record was lost.
        """

    @abstractmethod
    def queue_again(self) -> None:
        """In a new view, queue the waiting requests for ordering again, except those in the batches
        that the view has carried over.
        """

    @abstractmethod
    def forget_executed(self, clients: set[NodeId]) -> None:
        """Requests of these clients were executed: stop waiting for them."""

    @abstractmethod
    def patience(self, weight: int = 0) -> tuple[int, int]:
        """Return the timeout range for a request or a view change.  It grows with `weight`, the
        number of bytes in flight.
        """

    @abstractmethod
    def ask_for(self, operation: bytes) -> None:
        """Create and sign a request for `operation` with this replica as the client, and queue it
        for sending.
        """

    # normal_case.py

    @abstractmethod
    def send_prepare(self, chosen: PrePrepare, out: Out) -> None:
        """Send PREPARE for the batch that the primary has chosen."""

    @abstractmethod
    def send_commit(self, chosen: PrePrepare, out: Out) -> None:
        """Send COMMIT for the batch of the PRE-PREPARE `chosen`, which is now prepared at this
        replica.
        """

    @abstractmethod
    def check(self, sequence: int, out: Out) -> None:
        """Send COMMIT once the batch at `sequence` has prepared, and execute it once committed."""

    @abstractmethod
    def execute_committed(self, out: Out) -> None:
        """Execute committed batches in order."""

    # tentative.py

    @abstractmethod
    def confirm(self, committed: Committed, out: Out) -> None:
        """Roll back the tentatively executed batch if it differs from the `committed` one."""

    # checkpoints.py

    @abstractmethod
    def perform(self, committed: Committed, out: Out) -> None:
        """Execute the batch in `committed`, a commit certificate for the next sequence number."""

    @abstractmethod
    def execute_again(self, out: Out) -> None:
        """After a restart, deliver the executed batches that are stored on disk (`archive`) to the
        state machine again.
        """

    @abstractmethod
    def answer_asked(self, timestamp: int, slot: int, out: Out) -> None:
        """Answer the reads that waited for this replica's no-op request with `timestamp`, which has
        now been executed.  Their read index is `slot`.
        """

    @abstractmethod
    def send_checkpoint(self, out: Out) -> None:
        """Broadcast CHECKPOINT with the digest of the executed state, unless that checkpoint is
        stable already.
        """

    @abstractmethod
    def stabilise(self, stable: Stable) -> None:
        """Adopt the stable checkpoint `stable`, and discard the proposals and votes up to it.  Does
        nothing if this replica has not executed that far.
        """

    # state_transfer.py

    @property
    @abstractmethod
    def unproved(self) -> Slot:
        """Return the slot of this replica's newest snapshot if that snapshot still lacks the f + 1
        signatures that prove it, and can still get them.  Otherwise return 0.
        """

    @abstractmethod
    def send_saved(self, out: Out) -> None:
        """Tell the others which snapshots this replica has on disk."""

    @abstractmethod
    def repeat_saved(self, number: int, out: Out) -> None:
        """Announce one of this replica's older snapshots again, by resending its signed digest
        (SAVED).  The counter `number` selects the snapshot, round-robin.
        """

    # membership.py

    @abstractmethod
    def with_wishes(self, executed: Executed, new: tuple[ClientRequest, ...]) -> Executed:
        """Return the state `executed`, updated with the requests for membership changes among the
        newly executed requests `new`.
        """

    @abstractmethod
    def begin_configuration(self, out: Out) -> None:
        """Switch to the new configuration, discarding the old members' votes and proposals."""

    @abstractmethod
    def hear_of_member(self, src: NodeId, message: Status, out: Out) -> None:
        """Record the progress in a STATUS from `src`, which may be a member or a replica that is
        about to join.
        """

    # configuration_proofs.py

    @property
    @abstractmethod
    def believed(self) -> tuple[tuple[tuple[NodeId, ...], Keys], ...]:
        """Return the configurations that this replica trusts, each as (members, public keys).  It
        believes a statement that f + 1 members of one such configuration have made.
        """

    @property
    @abstractmethod
    def is_proved(self) -> bool:
        """Does this replica hold the signatures that prove its current configuration to others?"""

    @abstractmethod
    def tell_succession(self, out: Out) -> None:
        """Broadcast this replica's signed statement (`Succession`) that the last membership change
        led to the current configuration.
        """

    @abstractmethod
    def send_lineage(self, src: NodeId, message: Status, out: Out) -> None:
        """`src` may have missed changes of membership: send it the proofs."""

    # retransmission.py

    @property
    @abstractmethod
    def source(self) -> NodeId:
        """The member to ask for a snapshot."""

    # lost_disk_recovery.py

    @abstractmethod
    def may_enter(self, view: int) -> bool:
        """May this replica enter `view` without contradicting votes that it lost with its disk?"""

    @abstractmethod
    def hear_of_view(self, src: NodeId, message: Status, out: Out) -> None:
        """Handle the view that another replica reports, for the recovery from a lost disk."""

    # view_change.py

    @abstractmethod
    def start_view_change(self, view: int, out: Out) -> None:
        """Leave the present view for `view`."""

    @abstractmethod
    def send_view_change(self, to: tuple[NodeId, ...], out: Out) -> None:
        """Send this replica's VIEW-CHANGE, with its proofs."""

    @abstractmethod
    def follow_others(self, out: Out) -> None:
        """Join a view change if f + 1 replicas have left this view."""

    @abstractmethod
    def enter(
        self, stable: Stable, chosen: tuple[PrePrepare, ...], batches: tuple[Batch, ...], out: Out
    ) -> None:
        """Enter the new view, starting with the batches that its NEW-VIEW carries over from earlier
        views.
        """

    @abstractmethod
    def follow(
        self,
        new_view: NewView | UnsignedNewView,
        stable: Stable,
        batches: tuple[Batch, ...],
        out: Out,
    ) -> None:
        """Enter a view as a backup, after its NEW-VIEW was verified."""

    # authenticators.py

    @abstractmethod
    def may_end(self, batch: Batch) -> bool:
        """Do the COMMITs for `batch` need signatures although replicas use MACs?  They do if it
        contains a request for a membership change, and so may end the current configuration.
        """

    @abstractmethod
    def commit_to(self, chosen: PrePrepare) -> Commit | None:
        """Return this replica's COMMIT for the prepared batch of the PRE-PREPARE `chosen`.

        Returns None if the COMMIT must be held back: the batch may change the membership, and
        earlier batches are not executed yet.
        """

    @abstractmethod
    def commit_next(self, out: Out) -> None:
        """Send the COMMIT for the next batch if it was held back.  With MACs, the COMMIT for a
        batch that may change the membership waits until all earlier batches are executed.
        """

    @abstractmethod
    def hear_committed(self, src: NodeId, message: CatchUp, out: Out) -> None:
        """Execute the batches in a `CatchUp` that f + 1 replicas have reported as committed, or
        that come with a commit certificate.
        """

    @abstractmethod
    def hear_stable(self, src: NodeId, message: Status, out: Out) -> None:
        """Record the stable checkpoint that `src` reports."""

    @abstractmethod
    def vote_again(self, to: NodeId, message: Status, out: Out) -> None:
        """Repeat this replica's votes to another one."""

    @abstractmethod
    def stable_at(self, sequence: int) -> Stable:
        """Return a `Stable` record, without a proof, for the checkpoint at `sequence`.  The caller
        knows that checkpoint to be stable.
        """

    @abstractmethod
    def forget_prepared(self) -> None:
        """Forget the prepared batches that no later view will need."""

    @abstractmethod
    def keep_from(self, sequence: int) -> None:
        """Discard the records of prepared and pre-prepared batches with sequence numbers up to
        `sequence`.
        """

    # view_change_macs.py

    @abstractmethod
    def account(self) -> UnsignedViewChange:
        """Return the VIEW-CHANGE of this replica, without proofs."""

    @abstractmethod
    def forget_accounts(self) -> None:
        """Drop the view change messages of this view and earlier ones, now that it has begun."""
