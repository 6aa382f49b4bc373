"""View changes: section 4.4, with the timers of section 4.5.2."""

from __future__ import annotations

from comitia.kernel import Map, NodeId, Out, Table, Transfer, fired, received
from comitia.protocols.pbft.messages import (
    Batch,
    NewView,
    PrePrepare,
    Proposal,
    Stable,
    UnsignedNewView,
    ViewChange,
    carried_by,
    digest,
)
from comitia.protocols.pbft.section import Section


class ViewChanges(Section):
    """Replaces a primary that fails to get requests executed."""

    @fired("view-change")
    def on_view_change_timer(self, out: Out) -> None:
        """Start a view change: a request has waited too long, or a view has not begun in time."""
        if not self.entered or self.awaited is not None:
            self.start_view_change(self.view + 1, out)

    def start_view_change(self, view: int, out: Out) -> None:
        """Leave the current view, and send a VIEW-CHANGE for the later `view`.  From now on this
        replica accepts, prepares and commits nothing in the old view.
        """
        assert view > self.view, (view, self.view)
        self.view, self.entered = view, False
        self.accepted = Table()
        self.new_view, self.timed, self.awaited = None, False, None
        self.failures += 1
        out.cancel_timer("view-change")
        self.send_view_change(self.members, out)

    def send_view_change(self, to: tuple[NodeId, ...], out: Out) -> None:
        """Send this replica's VIEW-CHANGE, whose proofs ensure that no committed batch is lost."""
        if self.forgotten:
            return  # it would hide the batches that it has forgotten
        if self.told is None or self.told.view != self.view:
            if self.by_macs:
                self.told = self.account()
            else:
                prepared = tuple(proof for _, proof in self.prepared.items())
                self.told = self.signed(ViewChange(self.view, self.checkpoint, prepared, self.id))
            self.tellings = 0
        self.tellings += 1
        out.broadcast(to, self.told)

    @received(ViewChange)
    def on_view_change(self, src: NodeId, message: ViewChange, out: Out) -> None:
        known = self.view_changes.get(message.replica)
        if not self.is_current(message.view):
            return  # that is another configuration's view
        if message.view < self.view or (known is not None and known.view >= message.view):
            return
        if self.entered and message.view == self.view:
            return  # `src` missed the NEW-VIEW, and its STATUS will show that
        if not self.is_view_change(message):
            if self.is_signed(message):
                self.suspect(message.replica, "changes views with false proofs")
            return
        self.view_changes = self.view_changes.set(message.replica, message)
        self.follow_others(out)
        self.begin_view(out)

    def follow_others(self, out: Out) -> None:
        """Join a view change once f + 1 replicas have asked for later views, since at least one of
        those replicas is correct (section 4.5.2).

        The new view cannot begin before a quorum has asked for it, so its timeout starts only when
        a quorum has asked for that view or a later one.
        """
        views = [message.view for message in self.view_changes.values()]
        higher = [view for view in views if view > self.view]
        if len(higher) > self.faults:
            self.start_view_change(min(higher), out)
        arrived = sum(view >= self.view for view in views)
        if not self.entered and not self.timed and arrived >= self.quorum:
            self.timed = True
            carried = carried_by(self.view_changes.values())
            out.set_timer("view-change", after=self.patience(carried))

    # The new primary.

    def begin_view(self, out: Out) -> None:
        """As the new primary, send NEW-VIEW and enter the view, once a quorum has sent VIEW-CHANGEs
        for it.
        """
        if self.entered or self.primary_of(self.view) != self.id or not self.may_enter(self.view):
            return
        asking = tuple(
            message
            for _, message in sorted(self.view_changes.items())
            if isinstance(message, ViewChange) and message.view == self.view
        )
        if len(asking) < self.quorum:
            return
        stable, batches = self.choose(asking)
        chosen = tuple(
            self.signed(PrePrepare(self.view, number, digest(batch), self.id))
            for number, batch in enumerate(batches, self.height(stable) + 1)
        )
        self.new_view = self.signed(NewView(self.view, asking, chosen, self.id))
        out.broadcast(self.others, self.new_view)
        self.enter(stable, chosen, batches, out)

    # The backups.

    @received(NewView)
    def on_new_view(self, src: NodeId, message: NewView, out: Out) -> None:
        """Verify a NEW-VIEW, and enter its view if it is valid.  The primary is not trusted: this
        backup recomputes the PRE-PREPAREs (the paper's O) from the enclosed VIEW-CHANGEs (V), and
        compares them with the primary's.
        """
        if message.view < self.view or (message.view == self.view and self.entered):
            return
        asking = message.view_changes
        if (
            not self.is_current(message.view)
            or message.replica != self.primary_of(message.view)
            or message.replica == self.id
            or not self.may_enter(message.view)
            or len({each.replica for each in asking}) < self.quorum
            or any(each.view != message.view for each in asking)
            or not self.is_signed(message)
            or not all(self.is_view_change(each) for each in asking)
        ):
            return
        stable, batches = self.choose(asking)
        due = tuple(
            PrePrepare(message.view, number, digest(batch), message.replica)
            for number, batch in enumerate(batches, self.height(stable) + 1)
        )
        told = message.pre_prepares
        if len(told) != len(due) or not all(
            (each.view, each.sequence, each.digest, each.replica)
            == (one.view, one.sequence, one.digest, one.replica)
            and self.is_signed(each)
            for each, one in zip(told, due, strict=True)
        ):
            return
        self.follow(message, stable, batches, out)

    def follow(
        self,
        new_view: NewView | UnsignedNewView,
        stable: Stable,
        batches: tuple[Batch, ...],
        out: Out,
    ) -> None:
        """Enter a view as a backup, after its NEW-VIEW was verified."""
        self.new_view, self.view = new_view, new_view.view
        self.enter(stable, new_view.pre_prepares, batches, out)
        for chosen in new_view.pre_prepares:
            if chosen.sequence in self.accepted:
                self.send_prepare(chosen, out)

    # All replicas.

    def enter(
        self, stable: Stable, chosen: tuple[PrePrepare, ...], batches: tuple[Batch, ...], out: Out
    ) -> None:
        """Enter the new view, starting with the `batches` that may have committed in earlier views.

        The view starts from the checkpoint `stable` (the paper's min-s).  A replica that has
        executed that far makes the checkpoint its low water mark, and rejects batches with sequence
        numbers up to it.  This keeps a faulty primary from gathering a quorum to replace those
        batches, even if some replicas lag.
        """
        self.entered, self.timed, self.awaited = True, False, None
        self.entered_at = self.ticks
        out.cancel_timer("view-change")
        self.stabilise(stable)
        self.accepted = Table()
        for each, batch in zip(chosen, batches, strict=True):
            if each.sequence > self.low:
                self.accept(Proposal(each, batch))
        self.last = self.height(stable) + len(chosen)
        self.view_changes = Map(
            {id: each for id, each in self.view_changes.items() if each.view > self.view}
        )
        self.forget_accounts()
        self.queue_again()
        for number in self.accepted:
            self.check(number, out)

    def on_transfer(self, request: Transfer, out: Out) -> None:
        out.refuse(request, "who is the primary follows from the view; none can hand over")
