"""The interface of a rule that decides how long a leader delays batches in order to propose
several together.  A server's leader never waits; that of embedded objects uses `group_commit.py`.
"""

from __future__ import annotations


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

    def proposed(self, batches: int, now_s: float) -> None:
        """Record that the leader has just proposed several batches together; `batches` is their
        number.
        """

    def drained(self, held: int, now_s: float) -> None:
        """Record that the leader's last proposal in flight has finished.  `held` is the number of
        batches that still wait to be proposed.
        """
