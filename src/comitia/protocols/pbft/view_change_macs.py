"""View changes without signatures (TOCS): P, Q, VIEW-CHANGE-ACK and the new primary's decision.

Without signatures no replica can prove which batches have prepared.  So each VIEW-CHANGE lists the
batches that have prepared at its sender (P) and all that the sender has accepted in any view (Q).
A batch is carried into the new view when

- A1: a quorum reports that no other batch has prepared at its sequence number, in its view or a
  later one;
- A2: f + 1 replicas report that they have accepted it there, so one correct replica has.

A batch that may have committed has prepared at a quorum, so any other batch fails A1, and the null
request needs a quorum where none has prepared.  A batch that a Byzantine node invents fails A2.
The reports of all correct replicas always lead to a decision; until then the new primary waits.

A VIEW-CHANGE counts for others when enough replicas have received it from its sender, which they
announce to all.

**Differs** from the paper: the acknowledgements go to all, and NEW-VIEW carries the VIEW-CHANGEs,
which carry batches, so that no replica has to request any.  The view continues from the last
checkpoint that f + 1 replicas call stable, and each replica keeps P and Q until a quorum does; so
no digests of checkpoints are compared here.  Only the number of unstable batches bounds Q.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from comitia.kernel import Map, NodeId, Out, received, replace
from comitia.protocols.pbft.messages import (
    Batch,
    Digest,
    Prepared,
    PrePrepare,
    UnsignedNewView,
    UnsignedViewChange,
    ViewChangeAck,
    digest,
)
from comitia.protocols.pbft.section import Section


class AcknowledgedViewChanges(Section):
    """The view change protocol for replicas that use MACs.  Replicas acknowledge each other's
    VIEW-CHANGEs, in place of signed proofs.
    """

    def account(self) -> UnsignedViewChange:
        """Return this replica's VIEW-CHANGE, which lists the batches that it prepared or accepted
        in earlier views.
        """
        return UnsignedViewChange(
            self.view,
            self.low,
            self.kept_from,
            tuple(replace(proof, prepares=()) for _, proof in self.prepared.items()),
            tuple(self.pre_prepared.items()),
            self.id,
        )

    def is_account(self, message: UnsignedViewChange) -> bool:
        """Is this VIEW-CHANGE well formed?  All correct replicas reach the same verdict."""
        numbers = [proof.pre_prepare.sequence for proof in message.prepared]
        return (
            self.configuration.since <= message.kept_from <= message.stable
            and numbers == sorted(set(numbers))
            and all(number > message.kept_from for number in numbers)
            and all(
                proof.pre_prepare.view < message.view
                and digest(proof.batch) == proof.pre_prepare.digest
                and self.is_genuine(proof.batch)
                for proof in message.prepared
            )
            and all(view < message.view for _, seen in message.pre_prepared for _, view in seen)
        )

    @received(UnsignedViewChange)
    def on_unsigned_view_change(self, src: NodeId, message: UnsignedViewChange, out: Out) -> None:
        known = self.view_changes.get(src)
        if (
            src != message.replica
            or src not in self.members
            or self.is_settled(message.view)
            or (known is not None and known.view > message.view)
        ):
            return
        of = digest(message)
        if self.accounts.get(src) != of:
            if not self.is_account(message):
                self.suspect(src, "changes views with what cannot be")
                return
            self.view_changes = self.view_changes.set(src, message)
            self.accounts = self.accounts.set(src, of)
        out.broadcast(self.others, ViewChangeAck(message.view, src, of, self.id))
        self.follow_others(out)
        self.go_on(out)

    @received(ViewChangeAck)
    def on_view_change_ack(self, src: NodeId, message: ViewChangeAck, out: Out) -> None:
        members = {src, message.sender} <= set(self.members)
        if members and src == message.replica and not self.is_settled(message.view):
            self.acks = self.acks.set((src, message.sender), message)
            self.go_on(out)

    def is_settled(self, view: int) -> bool:
        """Can view change messages for `view` be ignored?  They can if this replica has already
        entered or passed that view, or if the view belongs to another configuration.

        A replica that missed the start of a view learns of the view through the periodic STATUS
        messages.
        """
        return not self.is_current(view) or view < self.view or (view == self.view and self.entered)

    def vouching(self, sender: NodeId, of: Digest) -> set[NodeId]:
        """Return the replicas, other than `sender`, that confirm having received from `sender` the
        VIEW-CHANGE whose digest is `of`.
        """
        acks = {
            id for (id, whose), ack in self.acks.items() if whose == sender and ack.digest == of
        }
        return (acks | ({self.id} if self.accounts.get(sender) == of else set())) - {sender}

    def go_on(self, out: Out) -> None:
        """Try to complete the view change: as the new primary send NEW-VIEW, or as a backup accept
        one.  Called when a view change message has arrived.
        """
        self.begin_acknowledged_view(out)
        self.take_offer(out)

    # The new primary.

    def begin_acknowledged_view(self, out: Out) -> None:
        """As the new primary, send NEW-VIEW and enter the view, once the acknowledged VIEW-CHANGEs
        suffice to decide which batches to carry over.
        """
        if self.entered or self.primary_of(self.view) != self.id or not self.may_enter(self.view):
            return
        asking = tuple(
            message
            for id, message in sorted(self.view_changes.items())
            if isinstance(message, UnsignedViewChange)
            and message.view == self.view
            # so that f + 1 correct replicas can inform the backups, even if the sender lies
            and (id == self.id or len(self.vouching(id, self.accounts[id])) >= 2 * self.faults)
        )
        decided = self.decide(asking)
        if decided is None:
            return
        start, batches = decided
        chosen = tuple(
            PrePrepare(self.view, number, digest(batch), self.id)
            for number, batch in enumerate(batches, start + 1)
        )
        self.new_view = UnsignedNewView(self.view, start, asking, chosen, self.id)
        out.broadcast(self.others, self.new_view)
        self.enter(self.stable_at(start), chosen, batches, out)

    def decide(
        self, asking: Collection[UnsignedViewChange]
    ) -> tuple[int, tuple[Batch, ...]] | None:
        """Decide how the new view starts, from the VIEW-CHANGEs in `asking`.  Return the sequence
        number of its starting checkpoint, and the batches to propose again after it.  Return None
        if more VIEW-CHANGEs are needed.
        """
        # One correct replica has this checkpoint, so f + 1 have executed all batches before it.
        begun = self.configuration.since
        told = sorted((begun, *(message.stable for message in asking)), reverse=True)
        start = told[min(self.faults, len(asking))]
        whole = [message for message in asking if message.kept_from <= start]
        if len(whole) < self.quorum:
            return None
        prepared = [
            {proof.pre_prepare.sequence: proof for proof in message.prepared} for message in whole
        ]
        accepted = [dict(message.pre_prepared) for message in whole]
        chosen: dict[int, Batch] = {}
        for number in sorted({number for each in prepared for number in each if number > start}):
            said = [each.get(number) for each in prepared]
            seen = [dict(each.get(number, ())) for each in accepted]
            found = self.choose_one(said, seen)
            if found is not None:
                chosen[number] = found.batch
            elif sum(proof is None for proof in said) < self.quorum:
                return None
        top = max(chosen, default=start)
        return start, tuple(chosen.get(number, ()) for number in range(start + 1, top + 1))

    def choose_one(
        self, said: Sequence[Prepared | None], seen: Sequence[dict[Digest, int]]
    ) -> Prepared | None:
        """Return the batch that the new view must keep at one sequence number, because it may have
        committed there.  The paper's rules A1 and A2 select it; the result is None if no batch
        satisfies both.

        Both arguments have one item per replica.  `said` holds the batch that prepared at that
        replica (P).  `seen` maps each digest that the replica accepted to the last view in which it
        did so (Q).
        """
        told = [proof for proof in said if proof is not None]
        for proof in sorted(told, key=_latest, reverse=True):
            view, of = _latest(proof)
            no_other = sum(  # A1
                each is None or _latest(each)[0] < view or _latest(each) == (view, of)
                for each in said
            )
            accepted = sum(each.get(of, -1) >= view for each in seen)  # A2
            if no_other >= self.quorum and accepted > self.faults:
                return proof
        return None

    # The backups.

    @received(UnsignedNewView)
    def on_unsigned_new_view(self, src: NodeId, message: UnsignedNewView, out: Out) -> None:
        """Record a NEW-VIEW, sent by the primary or forwarded by a backup that entered the view."""
        if src in self.members and not self.is_settled(message.view):
            self.offers = self.offers.set(src, message)
            self.take_offer(out)

    def take_offer(self, out: Out) -> None:
        """Enter a new view as a backup, if one of the received NEW-VIEWs can now be verified."""
        for _, offer in sorted(self.offers.items()):
            saying = {id for id, other in self.offers.items() if other == offer}
            if not self.is_settled(offer.view) and self.is_right(offer, saying):
                asking = self.decide(offer.view_changes)
                assert asking is not None
                self.follow(offer, self.stable_at(offer.start), asking[1], out)
                return

    def is_right(self, offer: UnsignedNewView, saying: set[NodeId]) -> bool:
        """Is the NEW-VIEW message `offer` authentic, and does it propose exactly the batches that
        the VIEW-CHANGEs inside it require?  `saying` holds the members that have sent `offer` to
        this replica.
        """
        primary, asking = self.primary_of(offer.view), offer.view_changes
        if (
            offer.replica != primary
            or primary == self.id
            or not self.may_enter(offer.view)
            or not (primary in saying or len(saying) > self.faults)
            or len({each.replica for each in asking}) != len(asking)
            or any(each.view != offer.view for each in asking)
            or not all(self.is_heard(each, saying) and self.is_account(each) for each in asking)
        ):
            return False
        decided = self.decide(asking)
        if decided is None:
            return False
        start, batches = decided
        due = tuple(
            PrePrepare(offer.view, number, digest(batch), primary)
            for number, batch in enumerate(batches, start + 1)
        )
        return (offer.start, offer.pre_prepares) == (start, due)

    def is_heard(self, message: UnsignedViewChange, saying: set[NodeId]) -> bool:
        """Is this VIEW-CHANGE authentic: did this replica, or f + 1 others, receive it directly
        from the replica that it names?

        `saying` holds the members that have sent a NEW-VIEW containing this VIEW-CHANGE; they count
        as having received it directly.
        """
        sender, of = message.replica, digest(message)
        vouching = (self.vouching(sender, of) | saying) - {sender}
        heard = sender in saying or self.accounts.get(sender) == of
        return sender in self.members and (heard or len(vouching) > self.faults)

    def forget_accounts(self) -> None:
        """After entering a view, discard the stored view change messages for that view and earlier
        ones.
        """
        self.accounts = Map({id: of for id, of in self.accounts.items() if id in self.view_changes})
        self.acks = Map({key: ack for key, ack in self.acks.items() if ack.view > self.view})
        self.offers = Map({id: each for id, each in self.offers.items() if each.view > self.view})


def _latest(proof: Prepared) -> tuple[int, Digest]:
    return proof.pre_prepare.view, proof.pre_prepare.digest
