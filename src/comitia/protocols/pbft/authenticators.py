"""MACs instead of signatures (TOCS): `--options authenticator=macs`.

Clients sign their requests.  Messages between replicas use connections on which both ends have
proved their identity, and each record has a MAC under the keys of that session (TLS 1.3).  So a
replica knows the sender of a message, but cannot prove it to others.

Equal messages from f + 1 replicas replace a proof, since one of these is correct.  So f + 1
replicas tell one that lags which batches are committed and which checkpoints are stable.  There are
always enough, since a quorum has executed every stable batch.  For batches that are not stable yet,
the voters repeat their votes.

Some rare messages are signed all the same, because others must be able to show them: which snapshot
is right, which configuration follows which, and which batch changed the members.  A replica that
has executed the last batch of a configuration no longer votes in it, and the remaining ones may be
too few to agree.  So

- COMMITs for a batch that may be the last are signed, and a replica that has a quorum of them shows
  them to others;
- a replica sends its own only after it has executed all earlier batches, so that f + 1 correct
  replicas can report those.

**Differs** from the paper, where clients use authenticators as well.  An authenticator that some
replicas accept and others reject costs a view change each time (Clement et al., "Making Byzantine
Fault Tolerant Systems Tolerate Byzantine Faults", 2009); and a gateway signs once for all of its
clients' commands.
"""

from __future__ import annotations

from comitia.kernel import Map, NodeId, Out, replace
from comitia.protocols.pbft.messages import (
    Batch,
    CatchUp,
    Checkpoint,
    Commit,
    Committed,
    Prepare,
    PrePrepare,
    Stable,
    Status,
    digest,
)
from comitia.protocols.pbft.section import Section
from comitia.protocols.pbft.state import WISH, above

AHEAD = 1 << 12
"""How far beyond its last executed batch a replica records the reports of others."""


def is_one_correct(ids: set[NodeId], members: tuple[NodeId, ...]) -> bool:
    """Are f + 1 of `members` among `ids`, so that at least one of them is correct?"""
    return len(ids.intersection(members)) > (len(members) - 1) // 3


class Authenticators(Section):
    """Lets replicas work with MACs instead of signatures.  A MAC proves nothing to a third party,
    so a replica believes a claim when f + 1 replicas make it.
    """

    # Which batches are committed.

    def hear_committed(self, src: NodeId, message: CatchUp, out: Out) -> None:
        """Execute the batches in a `CatchUp` that f + 1 replicas have reported as committed, or
        that come with a commit certificate.
        """
        now, believed = self.executed.sequence, [members for members, _ in self.believed]
        for committed in message.committed:
            number = committed.commits[0].sequence if committed.commits else 0
            is_next = number == self.executed.sequence + 1
            if is_next and self.is_committed(committed):
                self.perform(committed, out)
                continue
            if not any(src in members for members in believed) or not now < number <= now + AHEAD:
                continue
            of = digest(committed.batch)
            claims = self.claims.get(number, Map()).set(src, of)
            self.claims = self.claims.set(number, claims)
            alike = {id for id, said in claims.items() if said == of}
            if is_next and any(is_one_correct(alike, members) for members in believed):
                own = Commit(self.view, number, of, self.id)
                self.perform(Committed(committed.batch, (own,)), out)
        self.claims = above(self.claims, self.executed.sequence)
        self.execute_committed(out)

    def vote_again(self, to: NodeId, message: Status, out: Out) -> None:
        """Help the stalled replica `to` by resending this replica's votes for the batches that are
        executed here but not at `to`.  Only batches after the stable checkpoint are covered.

        A replica can also catch up on a batch that f + 1 replicas report as executed.  The votes
        are needed when fewer than f + 1 have executed it.
        """
        for number, proposal in self.accepted.items():
            chosen = proposal.pre_prepare
            if not message.executed < number <= self.executed.sequence:
                continue
            if self.is_primary:
                out.send(to, proposal)
            else:
                out.send(to, Prepare(chosen.view, number, chosen.digest, self.id))
            proof = self.prepared.get(number)
            if proof is not None and proof.pre_prepare.view == self.view:
                vote = self.commit_to(chosen)
                assert vote is not None, "it is executed here"
                out.send(to, vote)

    # Batches that may change the members.

    def may_end(self, batch: Batch) -> bool:
        """Do the COMMITs for `batch` need signatures although replicas use MACs?  They do if it
        contains a request for a membership change, and so may end the current configuration.
        """
        return self.by_macs and any(request.operation.startswith(WISH) for request in batch)

    def commit_to(self, chosen: PrePrepare) -> Commit | None:
        """Return this replica's COMMIT for the prepared batch of the PRE-PREPARE `chosen`.

        Returns None if the COMMIT must be held back: the batch may change the membership, and
        earlier batches are not executed yet.
        """
        vote = Commit(chosen.view, chosen.sequence, chosen.digest, self.id)
        if not self.may_end(self.accepted[chosen.sequence].batch):
            return self.signed(vote)
        return self.shown(vote) if chosen.sequence <= self.executed.sequence + 1 else None

    def commit_next(self, out: Out) -> None:
        """Send the COMMIT for the next batch if it was held back.  With MACs, the COMMIT for a
        batch that may change the membership waits until all earlier batches are executed.
        """
        proof = self.prepared.get(self.executed.sequence + 1) if self.by_macs else None
        if proof is None or not self.entered or proof.pre_prepare.view != self.view:
            return
        if self.may_end(proof.batch):
            self.send_commit(proof.pre_prepare, out)

    # Which checkpoints are stable.

    def hear_stable(self, src: NodeId, message: Status, out: Out) -> None:
        """Record the stable checkpoint that `src` reports in its STATUS.  Treat a checkpoint as
        stable here too once f + 1 other replicas report it or a later one.
        """
        self.lows = self.lows.set(src, max(message.stable, self.lows.get(src, 0)))
        told = sorted((self.lows.get(id, 0) for id in self.others), reverse=True)
        if len(told) > self.faults:
            self.stabilise(self.stable_at(min(told[self.faults], self.executed.sequence)))
        self.forget_prepared()
        votes = self.checkpoint.proof
        if votes and votes[0].digest and 0 <= message.stable < self.low:
            out.send(src, replace(votes[0], replica=self.id))

    def stable_at(self, sequence: int) -> Stable:
        """Return a stable-checkpoint record (`Stable`) for `sequence` that has neither a proof nor
        a state digest.  The caller must already know that this checkpoint is stable.
        """
        return Stable((Checkpoint(sequence, b"", self.id),) if sequence else ())

    def forget_prepared(self) -> None:
        """Discard the records of prepared batches up to the latest checkpoint that both this
        replica and a quorum of replicas consider stable.

        It is not enough that this replica alone considers the checkpoint stable.  The next view may
        start from an earlier checkpoint, and a quorum must then report all batches prepared after
        that one (`view_change_macs.py`).
        """
        told = sorted((self.low, *(self.lows.get(id, 0) for id in self.others)), reverse=True)
        kept = min(self.low, told[self.quorum - 1])
        if kept > self.kept_from:
            self.keep_from(kept)

    def keep_from(self, sequence: int) -> None:
        """Discard the records of prepared and pre-prepared batches with sequence numbers up to
        `sequence`.
        """
        self.kept_from = sequence
        self.prepared = above(self.prepared, sequence)
        self.pre_prepared = above(self.pre_prepared, sequence)
