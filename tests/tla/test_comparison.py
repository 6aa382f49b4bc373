"""Exactly the comparisons that TLA+ leaves undefined raise an error."""

from copy import deepcopy
from itertools import product
from random import Random

import pytest

from comitia.tla import Function, ModelValue, SpecError
from comitia.tla.strict_equality import member, same
from comitia.tla.values import TRUE, EvalError


@pytest.mark.parametrize(
    "question",
    [
        '1 \\notin {"1", "2"}',
        '"1" \\notin 1..2',
        '"a" \\notin Nat',
        "1 \\notin STRING",
        "1 \\notin SUBSET {1}",
        "1 \\notin Seq(Nat)",
        "Nat # 1",
        '<<1>> \\notin {<<"a">>}',
        '[a |-> "x"] \\notin [a : Nat]',
        '[a |-> 1] # [a |-> "1"]',
        '{1} # {"1"}',
        '(1 :> 0) # ("1" :> 0)',
        "[a |-> 1] \\notin {<<1>>}",
        '~BagIn("a", SetToBag({1}))',
        '[<<1>> EXCEPT !["a"] = 2]',
        '~({1} \\subseteq {"1"})',
        '{1} \\cap {"1"} = {}',
        '{1} \\ {"1"} = {1}',
        '1..2 \\ {"1"} = {1}',
        '{1, "a"}',
        '{{1}, {"a"}}',
        'Cardinality({1} \\cup {"a"})',
    ],
)
def test_values_of_different_kinds_cannot_be_compared(value, question):
    with pytest.raises(SpecError, match="cannot be compared"):
        value(question)


@pytest.mark.parametrize(
    "question",
    [
        "7 \\notin <<7>>",
        "7 \\notin [k \\in {5} |-> 7]",
        '"a" \\in "abc"',
        "\\A i \\in <<1, 2>> : i > 0",
        "{i : i \\in [a |-> 1]}",
        "{1} \\subseteq <<1>>",
        "<<1>> \\in [{1} -> <<1>>]",
        "<<1>> \\in Seq(<<1>>)",
        "{1} \\cup <<2>>",
        "IsFiniteSet(1)",
    ],
)
def test_a_function_or_a_string_is_not_searched_as_a_set(value, question):
    with pytest.raises(SpecError, match="is no set"):
        value(question)


def test_a_pattern_takes_only_tuples_of_its_length(value):
    for question in ('\\E <<a, b>> \\in {"ab"} : TRUE', "CHOOSE <<a, b>> \\in {<<1>>} : TRUE"):
        with pytest.raises(SpecError, match="is no tuple of 2 values"):
            value(question)


@pytest.mark.parametrize(
    "question",
    [
        '[type |-> "a", x |-> 1] # [type |-> "b", x |-> "1"]',
        '[type |-> "a", x |-> 1] \\notin {[type |-> "b", x |-> "1"], [other |-> 1]}',
        '<<1>> # <<"a", "b">>',
        '"none" \\in Nat \\cup {"none"}',
        '{} # {"a"} /\\ 1 \\notin {}',
        '({1} \\cup {"none"}) \\ {"none"} = {1}',
        'Cardinality({<<1, 2>>, <<2, "a">>, <<>>, [a |-> 1]}) = 4',
    ],
)
def test_a_difference_in_one_part_is_enough(value, question):
    assert value(question) is True


TYPED = "CONSTANTS a1, a2, b1, none\nVARIABLE x\nInit == x = <<a1>>\nNext == x' = <<a2>>\nInv == "
NAMED = "INIT Init NEXT Next INVARIANT Inv CONSTANTS a1 = A_1 a2 = A_2 b1 = B_1 none = none"


@pytest.mark.parametrize(
    "question",
    [
        "x[1] # b1",
        "x[1] # 1",
        "x # <<b1>>",
        "[(x[1] :> 0) EXCEPT ![b1] = 1] = (x[1] :> 0)",
        "x[1] \\notin {b1}",
        "x[1] \\notin Nat",
        "x[1] \\notin 1..2",
        "x[1] \\notin SUBSET {1}",
        "x \\notin Seq({b1})",
        "1 \\notin {x[1]}",
        "{x[1]} \\cap {b1} = {}",
        "{x[1], b1} # {}",
    ],
)
def test_a_typed_model_value_cannot_be_compared_with_a_value_of_another_type(spec, question):
    report = spec(TYPED + question, NAMED).check()
    assert (report.outcome, "cannot be compared" in report.reason) == ("broken", True)


def test_typed_model_values_are_compared_with_their_own_type_and_with_untyped_ones(spec):
    body = """/\\ x[1] \\in {a1, a2, none} /\\ x[1] # none /\\ b1 \\notin {none} /\\ a1 # a2
       /\\ (CHOOSE a \\in {a2, a1} : TRUE) = a1"""
    report = spec(TYPED + body, NAMED).check()
    assert (report.outcome, report.states) == ("holds", 2)
    report = spec(
        TYPED + "x[1] # none\nAlike == Permutations({a1, a2})", f"{NAMED} SYMMETRY Alike"
    ).check()
    assert (report.outcome, report.states) == ("holds", 1)
    assert deepcopy(ModelValue("A_1")) is ModelValue("A_1")


def test_the_real_numbers_are_not_the_integers(spec):
    found = spec("V == Real # Int /\\ Int \\subseteq Real /\\ 1 \\in Real", head="EXTENDS Reals\n")
    assert found.value("V") is True


@pytest.mark.heavy
def test_remembered_shapes_give_the_answers_of_the_definition():
    dice = Random(1)

    def made(depth):
        if not depth or dice.random() < 0.3:
            return dice.choice([0, 1, "a", TRUE, *map(ModelValue, ["m", "a_1", "a_2", "b_1"])])
        parts = [made(depth - 1) for _ in range(dice.choice([1, 1, 2, 5]))]
        keys = dice.choice(["ab", "ab", "ba", (0, 7)])
        return dice.choice(
            [tuple(parts), frozenset(parts), Function(zip(keys, parts, strict=False))]
        )

    def differ(a, b):
        if a == b or ModelValue in (type(a), type(b)):
            return a != b
        if type(a) is not type(b) and {type(a), type(b)} != {tuple, Function}:
            return False
        if type(a) is frozenset:
            return any(all(differ(i, j) for j in y) for x, y in ((a, b), (b, a)) for i in x)
        if type(a) in (tuple, Function):
            a, b = (dict(enumerate(x, 1)) if type(x) is tuple else x for x in (a, b))
            if a.keys() != b.keys():
                return len(a) != len(b) or differ(frozenset(a), frozenset(b))
            return any(differ(a[key], b[key]) for key in a)
        return True

    def answer(ask, *values):
        try:
            return ask(*values)
        except EvalError:
            return None

    for a, b in product([made(2) for _ in range(120)], repeat=2):
        assert answer(same, a, b) is (True if a == b else False if differ(a, b) else None)
        if type(b) is frozenset:
            outside = all(differ(a, item) for item in b)
            assert answer(member, a, b) is (True if a in b else False if outside else None)
