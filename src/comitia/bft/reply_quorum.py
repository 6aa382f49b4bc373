"""The replicas' answers to one question, and when they are believed."""

from __future__ import annotations

from collections import Counter

from comitia.bft.messages import DIGEST_BYTES, ReplicaReply, digest
from comitia.kernel import NodeId


class ReplyQuorum:
    """The replicas' answers to one request."""

    def __init__(self, needed: int, quorum: int = 0, epoch: int = 0) -> None:
        """This many replicas must have given the same answer; or a `quorum` of the configuration
        `epoch`, if not all say that the request is committed.
        """
        self._needed, self._quorum, self._epoch = needed, quorum, b"%d/" % epoch
        self._answers: dict[NodeId, ReplicaReply] = {}
        self._replies: dict[NodeId, tuple[bytes, bytes]] = {}  # the last of each, with its digest
        self._right = b""  # the digest of the replies, once they are believed
        self._asked: set[NodeId] = set()
        self.size = 0
        """The size of the replies in bytes, if their digest is known."""

    def add(self, src: NodeId, reply: ReplicaReply) -> bytes | None:
        """Return the replies, once as many replicas as needed have given the same."""
        self._answers[src] = reply
        if reply.replies is not None:
            self._replies[src] = digest(reply.replies), reply.replies
        of = reply.digest[:DIGEST_BYTES]
        if not of or not self._is_certified(of):
            return None
        self._right = of
        # A replica that gives too small a size is only asked too soon.
        self.size = min(
            each.size for each in self._answers.values() if each.digest[:DIGEST_BYTES] == of
        )
        return dict(self._replies.values()).get(of)

    @property
    def agreed(self) -> bool:
        """Return whether the right digest is known; the replies themselves may still be missing."""
        return bool(self._right)

    def next_replier(self) -> NodeId:
        """Return a replica that has those replies, and was not asked for them yet; 0: ask all."""
        for src, reply in self._answers.items():
            has = reply.digest[:DIGEST_BYTES] == self._right and reply.replies is None
            if has and src not in self._asked:
                self._asked.add(src)
                return src
        return 0

    def _is_certified(self, of: bytes) -> bool:
        """Return whether replies with this digest are right.  Of the replicas that say that these
        are committed one is correct, or all are liars, which may as well have given the vote of the
        others.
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
        """Return the latest incarnation of the client if this one has ended, else None."""
        later = sorted(reply.newest for reply in self._answers.values() if not reply.digest)
        # A correct replica has heard of this one, or of a later one.
        return later[-self._needed] if len(later) >= self._needed else None

    def cannot_agree(self, asked: int) -> bool:
        """Return whether, of this many replicas asked, too few can still give the same replies."""
        alike = Counter(reply.digest for reply in self._answers.values())
        silent = asked - len(self._answers)
        most = max((count for each, count in alike.items() if each), default=0)
        return most + silent < self._needed
