"""Recovery: section 4.3, for a replica that keeps its log in memory only.

The paper lets such a replica keep nothing on disk at all.  That is known to be wrong (Michael,
Ports, Sharma, Szekeres, "Recovering Shared Objects Without Stable Storage", 2017): it may have
promised, by a DOVIEWCHANGE, to leave a view, forget that, and recover into that very view.  So here
the view is on disk, and a replica recovers only into a view that is not older.  (The nonce is
`lifetime`, which is on disk too.)
"""

from __future__ import annotations

from comitia.kernel import Map, NodeId, Out, received
from comitia.protocols.viewstamped.messages import Recovery, RecoveryResponse, View
from comitia.protocols.viewstamped.section import Section
from comitia.protocols.viewstamped.state import NORMAL, RECOVERING


class RecoveryProtocol(Section):
    """Recovers a lost log from the other replicas."""

    def recover(self, out: Out) -> None:
        """Step 1: begin recovery.  Until it ends, the replica gives no answers and joins no view
        change.
        """
        self.status = RECOVERING
        self.send_recovery(out)

    def send_recovery(self, out: Out) -> None:
        again = 2 * self.options.commit_ms
        out.set_timer("resend", after=(again, again))
        if self.recover_into is not None:
            self.ask_for_state(self.primary_of(self.recover_into), out)
        self.responses = Map()
        out.broadcast(self.others, Recovery(self.view, self.lifetime))

    @received(Recovery)
    def on_recovery(self, src: NodeId, message: Recovery, out: Out) -> None:
        """Step 2: answer RECOVERY, but only as a normal replica."""
        if self.is_primary and message.view > self.view:
            # `src` promised to leave this view and cannot return to it: begin a later one.
            self.start_view_change(message.view, self.view, out)
        elif self.status == NORMAL:
            op_number = self.op_number if self.is_primary else -1
            out.send(src, RecoveryResponse(self.view, message.nonce, op_number))

    @received(RecoveryResponse)
    def on_recovery_response(self, src: NodeId, message: RecoveryResponse, out: Out) -> None:
        """Step 3: wait for f + 1 answers, including one from the primary of the latest view in
        them.
        """
        if self.status != RECOVERING or message.nonce != self.lifetime:
            return
        self.responses = self.responses.set(src, message)
        if not self.quorum.is_write_quorum(frozenset(self.responses.keys())):
            return
        latest = max(response.view for response in self.responses.values())
        primary = self.responses.get(self.primary_of(latest))
        if primary and primary.view == latest and primary.op_number >= 0 and latest >= self.view:
            self.recover_into, self.recover_until = latest, primary.op_number
            self.view = latest
            self.asked = False
            self.ask_for_state(self.primary_of(latest), out)

    def may_take_state(self, view: View) -> bool:
        """May this recovering replica accept ops from `view`?

        Once it has found the view to recover into, it accepts ops from that view and later ones.
        Before that it accepts only ops of a later epoch, in which it cannot have promised anything.
        """
        if self.recover_into is not None:
            return view >= self.recover_into
        return view.epoch > self.group.epoch

    def holds_enough(self, view: View, op_number: int) -> bool:
        """Does the log of `view` up to `op_number` include every op that this replica may have
        acknowledged before it lost its log?

        In the view of the primary that answered RECOVERY, that takes the primary's whole log at the
        time of its answer, since every op that this replica acknowledged came from there.  Any
        later view was formed without this replica, so its log suffices at any length.
        """
        assert self.recover_into is not None
        return view > self.recover_into or op_number >= self.recover_until
