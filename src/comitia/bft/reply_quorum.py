"""Counts the replicas' answers to one request, and decides when a reply can be trusted."""

from __future__ import annotations

from collections import Counter

from comitia.bft.messages import DIGEST_BYTES, ReplicaReply, digest
from comitia.kernel import NodeId


class ReplyQuorum:
    """The answers to one request that have arrived so far."""

    def __init__(self, needed: int, quorum: int = 0, epoch: int = 0) -> None:
        """A reply is trusted once `needed` replicas send it as committed, or once a `quorum` of the
        configuration `epoch` sends it, some of them tentatively.
        """
        self._needed, self._quorum, self._epoch = needed, quorum, b"%d/" % epoch
        self._answers: dict[NodeId, ReplicaReply] = {}
        self._replies: dict[NodeId, tuple[bytes, bytes]] = {}  # digest and bytes, by replica
        self._right = b""  # the digest of the replies, once they are trusted
        self._asked: set[NodeId] = set()
        self.size = 0
        """The size of the replies in bytes, once their digest is agreed."""

    def add(self, src: NodeId, reply: ReplicaReply) -> bytes | None:
        """Count the answer of `src`; return the encoded replies once they are trusted and known."""
        self._answers[src] = reply
        if reply.replies is not None:
            self._replies[src] = digest(reply.replies), reply.replies
        of = reply.digest[:DIGEST_BYTES]
        if not of or not self._is_certified(of):
            return None
        self._right = of
        # Take the smallest size: an understated one only makes the client retry sooner.
        self.size = min(
            each.size for each in self._answers.values() if each.digest[:DIGEST_BYTES] == of
        )
        return dict(self._replies.values()).get(of)

    @property
    def agreed(self) -> bool:
        """Return whether the digest is agreed; the replies themselves may still be missing."""
        return bool(self._right)

    def next_replier(self) -> NodeId:
        """Choose a replica to ask for the full replies; return 0 if all should be asked.

        The chosen replica has sent the agreed digest, and has not been asked before.
        """
        for src, reply in self._answers.items():
            has = reply.digest[:DIGEST_BYTES] == self._right and reply.replies is None
            if has and src not in self._asked:
                self._asked.add(src)
                return src
        return 0

    def _is_certified(self, of: bytes) -> bool:
        """Return whether enough replicas vouch for the replies with the digest `of`.

        Answers that say "committed" also count towards a quorum of tentative votes: either one of
        their senders is correct, or all are Byzantine and could just as well have sent the
        tentative vote.
        """
        size = len(of)
        votes = [each.digest[size:] for each in self._answers.values() if each.digest[:size] == of]
        final = votes.count(b"")
        if final >= self._needed or not self._quorum:
            return final >= self._needed
        tentative = Counter(vote for vote in votes if vote.startswith(self._epoch))
        return final + max(tentative.values(), default=0) >= self._quorum

    @property
    def ended(self) -> int | None:
        """Return the client's latest incarnation if the request came from an outdated one.

        Return None until `needed` replicas have reported that.
        """
        later = sorted(reply.newest for reply in self._answers.values() if not reply.digest)
        # At least one correct replica has seen this incarnation or a later one.
        return later[-self._needed] if len(later) >= self._needed else None

    def cannot_agree(self, asked: int) -> bool:
        """Return whether the `asked` replicas can no longer reach agreement."""
        alike = Counter(reply.digest for reply in self._answers.values())
        silent = asked - len(self._answers)
        most = max((count for each, count in alike.items() if each), default=0)
        return most + silent < self._needed
