"""The interface of the rules that decide how long a leader delays batches in order to propose
several together.  `leader.py` and `group_commit.py` implement it.
"""

from __future__ import annotations

from comitia.kernel import NodeId


class ProposalRule:
    """Decides when the leader proposes the batches that it holds; this base class never waits.

    The caller passes the time, on the monotonic clock.
    """

    def wait_s(self, held: int, undecided: bool, now_s: float) -> float:
        """Return how many seconds the leader should wait before it proposes its `held` batches.

        0 means that it proposes them now, and infinity that it waits until an earlier proposal is
        decided.  `undecided` is true while earlier proposals are in flight.
        """
        return 0.0

    def came(self, origin: NodeId, now_s: float) -> None:
        """Record that a batch of member `origin` has arrived at the leader."""

    def proposed(self, batches: int, now_s: float) -> None:
        """Record that the leader has just proposed several batches together; `batches` is their
        number.
        """

    def decided(self, origin: NodeId, commands: int, now_s: float) -> None:
        """Record that a batch from member `origin` was decided; `commands` is the number of its
        commands.
        """

    def drained(self, held: int, now_s: float) -> None:
        """Record that the leader's last proposal in flight has finished.  `held` is the number of
        batches that still wait to be proposed.
        """
