"""Who is right when the members' digests differ."""

import pytest

from comitia.kernel import QuorumRule, View
from comitia.machines.contents import SCHEMA
from comitia.service.contents.messages import Digests, Vote
from comitia.service.contents.tally import is_decisive, tally


def vote(digest, source=0, format="1", **parts):
    return Vote(9, {"s": Digests(format, {"same": b"x", "t": digest.encode(), **parts})}, source)


A, B, C, ABSTAINS = vote("a"), vote("b"), vote("c"), Vote(9)
VIEW = View("", 1, 1, 0, 0, (1, 2, 3), (4,))
OLD, NEW = {f"{SCHEMA}Order": b"item"}, {f"{SCHEMA}Order": b"item note"}
RENAMED = {f"{SCHEMA}Purchase": b"item"}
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
    "a renamed class": ([vote("a", **OLD), vote("a", **RENAMED), A], "agreed", ()),
    "damage beside it": ([vote("b", **OLD), vote("a", **RENAMED), A], "outvoted", (1,)),
    "other code": ([vote("a", **OLD), vote("b", **NEW), vote("b", **NEW)], "unconfirmed", ()),
}


@pytest.mark.parametrize(("votes", "verdict", "differing"), CASES.values(), ids=CASES)
def test_only_a_majority_of_independent_voters_outvotes_a_member(votes, verdict, differing):
    result = tally("s", 1, dict(enumerate(votes, 1)), VIEW, set())
    assert (result.verdict, result.differing) == (verdict, differing)
    assert result.where == (("t",) if differing else ())


@pytest.mark.parametrize(
    ("quorums", "votes", "verdict", "differing"),
    [
        ("n1", [A, B, B, B, B], "outvoted", (1,)),
        ("n1", [A, B], "disputed", (2,)),
        ("n1", [A], "unconfirmed", ()),
        ("n1*n2", [A, A], "agreed", ()),
        ("n1*n2", [A, A, B], "outvoted", (3,)),
        ("n1*n2", [A, A, B, B], "disputed", (3, 4)),
        ("n1*n2", [A, A, B, B, B], "outvoted", (1, 2)),
    ],
)
def test_a_quorum_confirms_data_but_no_weight_outvotes_more_copies(
    quorums, votes, verdict, differing
):
    view = View("", 1, 1, 0, 0, (1, 2, 3, 4, 5), rule=QuorumRule(quorums, quorums))
    result = tally("s", 1, dict(enumerate(votes, 1)), view, set())
    assert (result.verdict, result.differing) == (verdict, differing)


DOUBTED_A, DOUBTED_B = (Vote(9, doubted=each.services) for each in (A, B))
WITH_DAMAGE = {
    "its checksums agree": ([A, DOUBTED_A], {2}, "agreed", True),
    "it differs alone": ([A, DOUBTED_B, A], {2}, "agreed", True),
    "it begins no dispute": ([A, DOUBTED_B], {2}, "unconfirmed", False),
    "two outvote the third": ([A, DOUBTED_B, DOUBTED_B], {2, 3}, "outvoted", True),
    "one copy is left": ([A, ABSTAINS, ABSTAINS], {2, 3}, "unconfirmed", True),
    "that copy is contradicted": ([A, DOUBTED_B, ABSTAINS], {2, 3}, "unconfirmed", False),
    "an absent voter has a copy": ([A, ABSTAINS], {2}, "unconfirmed", False),
    "no copy is left": ([ABSTAINS] * 3, {1, 2, 3}, "unconfirmed", False),
}


@pytest.mark.parametrize(
    ("votes", "damaged", "verdict", "decisive"), WITH_DAMAGE.values(), ids=WITH_DAMAGE
)
def test_damaged_members_vote_or_leave_the_decision_to_the_rest(votes, damaged, verdict, decisive):
    result = tally("s", 1, dict(enumerate(votes, 1)), VIEW, damaged)
    assert (result.verdict, is_decisive(result, VIEW)) == (verdict, decisive)
