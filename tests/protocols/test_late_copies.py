"""Figure 3.7 of the Raft thesis, in each specification that has a log.

n1 and n2 hold an entry.  n5 becomes the second leader without it, and n2 the third, which copies it
to n3.  Now a majority has the entry, but n1 must not commit it: n5 could still be elected.
"""

from itertools import combinations

import pytest

from comitia.protocols import load as protocol
from comitia.tla import load
from comitia.tla.checking.refinement import path_of

pytestmark = pytest.mark.heavy

FIVE = {1, 2, 3, 4, 5}
QUORUMS = {frozenset(three) for three in combinations(FIVE, 3)}


class Run:
    """A run of a protocol's specification, which a test steers."""

    def __init__(self, name: str, **constants: object) -> None:
        self.spec = load(path_of(protocol(name).specifications[0]), constants=constants)
        (self.state,) = self.spec.initial()

    def possible(self, action: str, *first: object) -> list:
        steps = [step for step in self.spec.next(self.state) if step.action == action]
        return [step for step in steps if step.arguments[: len(first)] == first]

    def take(self, action: str, *first: object) -> None:
        self.state = self.possible(action, *first)[0].state


def test_raft_counts_no_late_copy() -> None:
    run = Run("raft", Server=FIVE, Founders=FIVE, Term={1, 2, 3})

    def elect(term: int, leader: int, *voters: int) -> None:
        if term > 1:
            run.take("UpdateTerm", leader, term - 1)
        run.take("RequestVote", leader)
        for voter in voters:
            run.take("UpdateTerm", voter, term)
            run.take("Vote", voter)

    elect(1, 1, 2, 3)
    run.take("CreateEntry", 1)
    run.take("AppendEntry", 1)
    run.take("AppendEntry", 2)
    elect(2, 5, 3, 4)
    elect(3, 2, 3, 4)
    run.take("AppendEntry", 3)
    assert not run.possible("Commit", 1)


def test_zab_counts_no_late_copy() -> None:
    run = Run("zab", Server=FIVE, Quorum=QUORUMS, Epoch={1, 2, 3})

    def elect(epoch: int, leader: int, *followers: int) -> None:
        for server in (leader, *followers):
            run.take("AcceptEpoch", server, epoch, leader)
            run.take("Report", server)
        run.take("BeginEpoch", leader)

    elect(1, 1, 2, 3)
    run.take("TakeOver", 2)
    run.take("Propose", 1)
    run.take("Log", 1)
    run.take("Log", 2)
    elect(2, 5, 3, 4)
    elect(3, 2, 3, 4)
    run.take("TakeOver", 3)
    assert not run.possible("Deliver", 1)


def test_viewstamped_replication_counts_no_late_copy() -> None:
    run = Run("viewstamped", Replica=FIVE, Quorum=QUORUMS, View={0, 1, 2})

    def elect(view: int, primary: int, *backups: int) -> None:
        for replica in (primary, *backups):
            run.take("EnterView", replica, view)
            run.take("DoViewChange", replica)
        run.take("StartView", primary)

    run.take("Prepare", 0)
    run.take("TakeOp", 1)
    run.take("TakeOp", 2)
    elect(1, 5, 3, 4)
    elect(2, 2, 3, 4)
    run.take("Follow", 3)
    assert not run.possible("Commit", 1)
