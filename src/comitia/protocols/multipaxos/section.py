"""Declares the methods by which the protocol's mixins (`Section` subclasses) call each other,
grouped by the file that implements them.
"""

from __future__ import annotations

from abc import ABC, abstractmethod

from comitia.kernel import Ballot, NodeId, Out, Slot
from comitia.protocols.multipaxos.messages import Command, Configuration, P2a
from comitia.protocols.multipaxos.state import State


class Section(State, ABC):
    """The base of the mixins that each implement one part of the protocol.  They share the node's
    state, and call each other through the methods declared here instead of importing each other.
    """

    # acceptor.py

    @abstractmethod
    def promise(self, ballot_num: Ballot, out: Out) -> None:
        """Accept nothing below `ballot_num` from now on."""

    @abstractmethod
    def follow(self, src: NodeId, ballot_num: Ballot, out: Out) -> bool:
        """Renew the lease of leader `src` and return True, unless a higher ballot is promised."""

    @abstractmethod
    def accept(self, message: P2a) -> None:
        """Store the proposals of this member's own leader."""

    @abstractmethod
    def hear(self, leader: NodeId, out: Out) -> None:
        """Grant `leader` a lease: promise nothing to others for the next `lease_ms`."""

    @abstractmethod
    def wait(self, out: Out, size: int = 0) -> None:
        """Start the timer after which this member tries to lead."""

    # replica.py

    @abstractmethod
    def perform(self, command: Command, out: Out) -> None:
        """Deliver `command`, the decision for slot_out, and advance slot_out."""

    @abstractmethod
    def learn_decided(self, src: NodeId, ballot_num: Ballot, decided: Slot, out: Out) -> None:
        """Perform the slots that `src` announces as decided, or ask it for the missing ones."""

    @abstractmethod
    def catch_up(self, of: NodeId, out: Out) -> None:
        """Ask `of` for missing decisions."""

    @abstractmethod
    def caught_up(self, out: Out) -> None:
        """End the pending CatchUp, which was answered, and let a waiting scout continue."""

    # compaction.py

    @abstractmethod
    def learn_collectable(self, slot: Slot) -> None:
        """Record that a majority has performed all slots up to `slot`, so they may be discarded."""

    # scout.py

    @abstractmethod
    def stand(self, given_up: Ballot, out: Out) -> None:
        """Start phase 1 with a new ballot.  `given_up` is the ballot whose leader has waived its
        lease, or ZERO.
        """

    @abstractmethod
    def send_p1a(self, out: Out) -> None:
        """Send P1a to the acceptors that have not promised."""

    @abstractmethod
    def has_promised(self, configuration: Configuration) -> bool:
        """Has a majority of `configuration` promised this leader's ballot?"""

    @abstractmethod
    def try_adopt(self, out: Out) -> None:
        """Become leader if a majority has promised and all slots it reports as decided are
        performed.
        """

    # leader.py

    @abstractmethod
    def adopted(self, out: Out) -> None:
        """Become the active leader, now that a majority has promised."""

    @abstractmethod
    def step_down(self, reason: str, out: Out) -> None:
        """Stop leading and scouting."""

    @abstractmethod
    def on_preemption(self, out: Out) -> None:
        """Called when an acceptor has refused a message of this leader."""

    @abstractmethod
    def begin_round(self, out: Out) -> None:
        """Ask every replica whether it still follows this ballot."""

    @abstractmethod
    def performed_by_majority(self) -> Slot:
        """Return the last slot that a majority of the replicas has performed."""

    # reads.py

    @abstractmethod
    def begin_lease(self, out: Out) -> None:
        """For a new ballot, drop the lease and clear `settled`: no read is served until this leader
        has performed all earlier decisions.
        """

    @abstractmethod
    def forget_lease(self) -> None:
        """Drop the lease, because the acceptors that must grant it have changed."""

    @abstractmethod
    def measure_lease(self, out: Out) -> None:
        """Record the time at which a heartbeat round begins: once a majority has answered it, the
        lease counts from that time.
        """

    @abstractmethod
    def confirmed_round(self) -> int:
        """Return the last heartbeat round that a majority of every configuration has answered."""

    @abstractmethod
    def on_round(self, out: Out, before: int = 0) -> None:
        """Renew the lease and serve waiting reads, after a replica has answered a later heartbeat
        round.  `before` is the last round that a majority had answered until now.
        """

    @abstractmethod
    def confirm_questions(self, out: Out) -> None:
        """As the new leader, handle the local reads that were waiting for the previous leader's
        answer.
        """

    @abstractmethod
    def drop_confirming(self, reason: str, out: Out) -> None:
        """Refuse the reads that this leader cannot confirm any more."""

    # membership.py

    @abstractmethod
    def on_configuration(self, configuration: Configuration, out: Out) -> None:
        """Called when `configuration` is decided; it takes effect later, at its first slot."""

    @abstractmethod
    def on_in_force(self, out: Out) -> None:
        """Called when the next slot to perform is the first of a new configuration."""

    @abstractmethod
    def end_reconfigure(self, waits: bool, reason: str, out: Out) -> None:
        """Drop the pending membership change; `waits` is true if it has no slot yet."""

    @abstractmethod
    def tell_heirs(self, out: Out) -> None:
        """As a removed member that hears from no leader, tell the new configuration's acceptors
        that they are acceptors now.
        """

    # leadership_transfer.py

    @abstractmethod
    def end_transfer(self, reason: str, out: Out) -> None:
        """End the leadership transfer, whether it succeeded or not."""

    # multipaxos.py

    @abstractmethod
    def on_performed(self, out: Out) -> None:
        """Called when slots were performed, or an acceptor has promised."""

    @abstractmethod
    def on_progress(self, out: Out) -> None:
        """Continue a leadership transfer or membership change after slots were performed or
        promised.
        """
