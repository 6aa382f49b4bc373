"""Configuration proofs: how a replica that missed membership changes learns the current members.

A replica verifies messages against the members that it knows, but most of those may have been
replaced while it was away.  So the members of each configuration, once they have executed its last
batch, sign a statement that names the next configuration.  The statement is proved when f + 1
members have signed it, because at least one signer is correct.  The next configuration vouches for
its own successor in turn.  This chain of proofs, the *lineage*, is kept for ever: it takes a few
hundred bytes for each change.

A member agrees to a further change only when it holds the proof of the previous change.  A
replica that has joined later may be unable to verify the beginning of the lineage, whose signers
have left or have new keys.  It then holds no proofs, but still signs for those that do.
"""

from __future__ import annotations

from comitia._deprecated.members import old_members
from comitia.kernel import NodeId, Out, received, replace
from comitia.protocols.pbft.keys import Keys
from comitia.protocols.pbft.messages import Configuration, Lineage, Status, Succession
from comitia.protocols.pbft.section import Section
from comitia.protocols.pbft.state import VIEWS_PER_EPOCH, max_faulty


@old_members("believed", "former", "proved", "tell_succession")
class Successions(Section):
    """Collects and verifies signed proofs of membership changes, from which a replica that missed
    some can learn the current members.
    """

    @property
    def is_proved(self) -> bool:
        """Can this replica prove the last membership change to others?  The proof consists of
        signatures from f + 1 members of the previous configuration.  The result is also True if the
        replica knows of no previous configuration.
        """
        return len(self.lineage) >= self.configuration.epoch or self.previous_configuration is None

    @property
    def trusted_configurations(self) -> tuple[tuple[tuple[NodeId, ...], Keys], ...]:
        """Return the configurations that this replica trusts, each as (members, public keys): the
        current one, and the newest one for which it has a proof.  The replica accepts a claim as
        true if f + 1 members of one of these configurations make it.
        """
        current = self.members, self.keys
        if len(self.lineage) <= self.configuration.epoch:
            return (current,)
        newest = self.proved_configuration(len(self.lineage))
        return current, (newest.members, self.initial_keys.knowing(newest.keys))

    @property
    def previous_configuration(self) -> Configuration | None:
        """The configuration before the present one, if this replica knows it."""
        epoch = self.configuration.epoch
        return self.proved_configuration(epoch - 1) if 0 < epoch <= len(self.lineage) + 1 else None

    def proved_configuration(self, epoch: int) -> Configuration:
        """Return configuration number `epoch`: the initial one for 0, otherwise one whose proof is
        stored in `lineage`.
        """
        return self.lineage[epoch - 1][0].configuration if epoch else Configuration()

    def is_succession(self, votes: tuple[Succession, ...], before: Configuration) -> bool:
        """Have f + 1 members of `before` signed the configuration that follows it?"""
        members = before.members or self.founders
        keys = self.initial_keys.knowing(before.keys)
        voters = {vote.replica for vote in votes}
        return (
            len(voters) == len(votes) > max_faulty(len(members))
            and voters.issubset(members)
            and all(vote.configuration == votes[0].configuration for vote in votes)
            and votes[0].configuration.epoch == before.epoch + 1
            and all(self.is_signed_by(keys, vote) for vote in votes)
        )

    def send_succession(self, out: Out) -> None:
        """Broadcast a signed statement (SUCCESSION) that the current configuration replaced the
        previous one.  Only members of the previous configuration do so, and only until they have
        collected enough such signatures for a proof.
        """
        previous = self.previous_configuration
        if previous is None or self.is_proved:
            return
        members = previous.members or self.founders
        if self.id in members:
            out.broadcast(sorted({*members, *self.members}), self.own_succession())

    def own_succession(self) -> Succession:
        return self.signed(Succession(replace(self.configuration, wishes=()), self.id))

    @received(Succession)
    def on_succession(self, src: NodeId, message: Succession, out: Out) -> None:
        previous = self.previous_configuration
        if previous is None or message.configuration != replace(self.configuration, wishes=()):
            return  # it is about another configuration
        if self.is_proved:
            self.send_within_budget(src, Lineage(self.lineage), out)
        elif self.is_succession_of_one(message, previous):
            self.succession_votes = self.succession_votes.set(message.replica, message)
            votes = tuple(vote for _, vote in sorted(self.succession_votes.items()))
            if self.is_succession(votes, previous):
                self.lineage += (votes,)

    def is_succession_of_one(self, vote: Succession, before: Configuration) -> bool:
        keys = self.initial_keys.knowing(before.keys)
        return vote.replica in (before.members or self.founders) and self.is_signed_by(keys, vote)

    def send_lineage(self, src: NodeId, message: Status, out: Out) -> None:
        """Send `src` the proofs of all membership changes, if its STATUS shows an outdated
        configuration.  Send it this replica's signature, if it lacks the proof of the current one.
        """
        if message.lacks_proof and self.is_proved and self.is_current(message.view):
            out.send(src, self.own_succession())
        if message.view // VIEWS_PER_EPOCH < min(self.configuration.epoch, len(self.lineage)):
            self.send_within_budget(src, Lineage(self.lineage), out)

    @received(Lineage)
    def on_lineage(self, src: NodeId, message: Lineage, out: Out) -> None:
        for votes in message.successions[len(self.lineage) :]:
            if not self.is_succession(votes, self.proved_configuration(len(self.lineage))):
                return
            self.lineage += (votes,)
