"""Who is right when the members' digests differ."""

import pytest

from comitia.machines.contents import SCHEMA
from comitia.service.contents.messages import Digests, Vote
from comitia.service.contents.tally import tally


def vote(digest, source=0, format="1", **parts):
    return Vote(9, {"s": Digests(format, {"same": b"x", "t": digest.encode(), **parts})}, source)


A, B, C, ABSTAINS = vote("a"), vote("b"), vote("c"), Vote(9)
OLD, NEW = {f"{SCHEMA}Order": b"item"}, {f"{SCHEMA}Order": b"item note"}
CASES = {
    "all equal": ([A, A, A], "agreed", ()),
    "one is down": ([A, A], "agreed", ()),
    "alone": ([A, ABSTAINS], "unconfirmed", ()),
    "this member differs": ([B, A, A], "outvoted", (1,)),
    "one against one": ([A, B], "disputed", (2,)),
    "all differ": ([A, B, C], "disputed", (2, 3)),
    "a learner is judged": ([A, A, A, B], "outvoted", (4,)),
    "a learner does not count": ([A, B, ABSTAINS, B], "disputed", (2, 4)),
    "a fresh copy does not count": ([A, B, vote("b", source=2)], "disputed", (2, 3)),
    "two copies of one count once": ([A, vote("b", 7), vote("b", 7)], "disputed", (2, 3)),
    "another release": ([A, vote("b", format="2"), vote("b", format="2")], "unconfirmed", ()),
    "other code": ([vote("a", **OLD), vote("b", **NEW), vote("b", **NEW)], "unconfirmed", ()),
}


@pytest.mark.parametrize(("votes", "verdict", "differing"), CASES.values(), ids=CASES)
def test_only_a_majority_of_independent_voters_outvotes_a_member(votes, verdict, differing):
    result = tally("s", 1, dict(enumerate(votes, 1)), (1, 2, 3), (4,))
    assert (result.verdict, result.differing) == (verdict, differing)
    assert result.where == (("t",) if differing else ())


def test_a_smaller_quorum_decides_only_if_a_single_group_reaches_it():
    def verdict(*votes):
        return tally("s", 1, dict(enumerate(votes, 1)), (1, 2, 3, 4), (), lambda n: 2).verdict

    assert verdict(A, A, B, C) == "outvoted"
    assert verdict(A, A, B, B) == "disputed"
