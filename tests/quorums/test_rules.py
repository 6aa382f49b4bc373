"""The rule of a replicated log: which are safe, and what a change of voters makes of them."""

from itertools import combinations

import msgspec
import pytest

from comitia.kernel import QuorumNeeds, QuorumRule, Reconfigure
from comitia.protocols.multipaxos.messages import Configuration as PaxosConfiguration
from comitia.protocols.raft.configuration import Configuration as RaftConfiguration
from comitia.protocols.zab.configuration import Configuration as ZabConfiguration
from comitia.quorums.intersection import InsufficientOverlap
from comitia.quorums.rules import (
    checked_rule,
    keeps_serving,
    rule_after,
    spelled_out,
    successors_in,
    system_of,
)
from comitia.sim.faults.quorum_systems import draw_rule
from comitia.sim.rng import Rng

RAFT, PAXOS = QuorumNeeds(elections_intersect=True), QuorumNeeds(elections_intersect=False)
FOUR = (1, 2, 3, 4)
SUBSETS = [{*some} for size in range(5) for some in combinations(FOUR, size)]
WEIGHTS = "weighted(3, n1=2, n2=1, n3=1, n4=1)"


def rule(text):
    return QuorumRule(text, text)


def nested(pattern, depth):
    return pattern % nested(pattern, depth - 1) if depth else "n1"


@pytest.mark.heavy
@pytest.mark.parametrize("needs", [RAFT, PAXOS])
def test_a_rule_is_refused_exactly_if_it_has_a_disjoint_pair(needs):
    rng, refusals = Rng(1, "rules"), 0
    for _ in range(100):
        one, other = (spelled_out(FOUR, draw_rule(rng, FOUR, PAXOS)) for _ in range(2))
        mixed = QuorumRule(one.commit, other.elect)
        system = system_of(FOUR, mixed)
        electing = [*filter(system.is_read_quorum, SUBSETS)]
        rivals = [*filter(system.is_write_quorum, SUBSETS), *(electing if needs == RAFT else ())]
        disjoint = [(a, b) for a in electing for b in rivals if not a & b]
        if disjoint:
            with pytest.raises(InsufficientOverlap) as refusal:
                checked_rule(mixed, FOUR, needs)
            assert refusal.value.shared[1:] in disjoint
            refusals += 1
        else:
            assert spelled_out(FOUR, checked_rule(mixed, FOUR, needs)) == mixed
    assert 10 < refusals < 90


def test_the_commit_index_is_the_best_that_a_quorum_has():
    rng = Rng(2, "rules")
    for _ in range(100):
        system = system_of(FOUR, draw_rule(rng, FOUR, PAXOS))
        match = {voter: rng.between(-1, 4) for voter in FOUR}
        best = max(min(map(match.get, who)) for who in SUBSETS if system.is_write_quorum(who))
        assert system.reached(match.get) == best


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("n1*n5", "n5 is not a voter"),
        ("a*b", "a is not"),
        ("", "missing"),
        ("n1*" * 999, "at most"),
        (f"weighted(2, n1={10**400}, n2=1)", "votes is at most"),
        (nested("wall((n2, n3), (%s, n4))", 8), "written out"),
        (nested("wall((n2, n3), (%s, n4))", 25), "written out"),
    ],
    ids=["outsider", "names", "empty", "long", "heavy", "long when expanded", "exponential"],
)
def test_a_refusal_names_its_cause(text, reason):
    with pytest.raises(ValueError, match=reason):
        checked_rule(rule(text), FOUR, RAFT)


def test_nested_parentheses_are_parsed_only_once():
    text = nested("choose(1, (%s)*n2)", 25)  # backtracking would take 2**25 steps
    assert checked_rule(rule(text), FOUR, RAFT) == rule("n1*n2")


def test_a_majority_of_all_voters_needs_no_rule():
    assert checked_rule(rule("majority(n4, n3, n2, n1)"), FOUR, RAFT) is None


@pytest.mark.parametrize(
    ("voters", "successors", "after"),
    [
        ((1, 2, 3, 4, 5), (), WEIGHTS),
        ((2, 3, 4, 5), ((1, 5),), "weighted(3, n2=1, n3=1, n4=1, n5=2)"),
        ((3, 4, 5, 6), ((1, 6), (2, 5)), "weighted(3, n3=1, n4=1, n5=1, n6=2)"),
        ((2, 3, 4), (), "n2*n3*n4"),
        ((2, 3, 4, 5), (), "n2*n3*n4"),
    ],
    ids=["add", "replace", "replace two", "remove", "remove and add"],
)
def test_a_change_of_voters_has_a_defined_effect(voters, successors, after):
    assert rule_after(rule(WEIGHTS), FOUR, voters, successors) == rule(after)
    assert rule_after(None, FOUR, voters, successors) is None


@pytest.mark.parametrize(
    ("voters", "successors", "reason"),
    [
        ((3, 4), (), "no commit quorum remains"),
        ((2, 3, 4), ((1, 2),), "n2 cannot take the place of n1"),
        ((1, 2, 3, 4, 5), ((1, 5),), "n5 cannot take the place of n1"),
        ((3, 4, 5), ((1, 5), (2, 5)), "n5 cannot take the place of n2"),
    ],
)
def test_a_change_of_voters_without_a_safe_effect_is_refused(voters, successors, reason):
    with pytest.raises(ValueError, match=reason):
        rule_after(rule(WEIGHTS), FOUR, voters, successors)


def test_a_change_needs_no_election_quorum_that_is_missing_already():
    flexible = system_of(FOUR, QuorumRule("choose(2, n1, n2, n3, n4)", "choose(3, n1, n2, n3, n4)"))
    assert keeps_serving(flexible, flexible, {1, 2})
    assert not keeps_serving(flexible, flexible, {1, 2}, leader_stays=False)
    assert not keeps_serving(flexible, flexible, {1})
    assert not keeps_serving(system_of((1, 2, 3)), flexible, {1, 2})


def test_a_request_that_names_no_successors_keeps_its_released_meaning():
    assert successors_in(Reconfigure(1, frozenset({2, 3, 4, 5})), rule(WEIGHTS), FOUR) == ((1, 5),)
    with pytest.raises(ValueError, match="who replaces whom"):
        successors_in(Reconfigure(1, frozenset({1, 2, 5, 6})), rule(WEIGHTS), FOUR)


@pytest.mark.parametrize(
    ("kind", "released"),
    [
        (RaftConfiguration, ((1,), (2,), (3,), (4,))),
        (ZabConfiguration, ((1,), (2,), (3,))),
        (PaxosConfiguration, (7, (1,), (2,))),
    ],
)
def test_rules_are_encoded_after_the_released_fields(kind, released):
    encode = msgspec.msgpack.encode
    configuration = msgspec.msgpack.decode(encode(released), type=kind)
    assert configuration == kind(*released, rule=None)
    assert encode(configuration)[1:].startswith(encode(released)[1:])
