"""Each statement of a TLC configuration either takes effect or is rejected."""

import pytest

from comitia.check import Limits
from comitia.tla import SpecError
from comitia.tla.errors import CheckerLimitError

CYCLE = """
CONSTANT N
VARIABLE x
Init == x = 0
Next == x' = (x + 1) % 3
Spec == Init /\\ [][Next]_x
Below == x < N
Above == x + 1
Five == 5
Twice(n) == 2 * n
First == x = 0
Last == x = 2
Far == x = 7
Wraps == x' < x
Jumps == x' = x + 2
Counted == TLCGet("distinct") = 3
Miscounted == TLCGet("distinct") = 4
Few == 0..1
Natural == x \\in Nat
"""


@pytest.mark.parametrize(
    ("statements", "message"),
    [
        ("CONSTANT N <- Above", "Above cannot replace the constant N: it depends on a variable"),
        ("CONSTANT N <- x", "x cannot replace the constant N"),
        ("CONSTANT N <- Five Five <- Above", "Five cannot replace the constant N"),
        ("CONSTANT N <- Twice", "they take 1 and 0 arguments"),
        ("CONSTANT N = 5 Twice <- Five", "they take 0 and 1 arguments"),
        ("CONSTANT N = 1 N = 5", "N is given twice"),
        ("CONSTANT N = 1 N <- Five", "N is given twice"),
        ("CONSTANT N = 5 Fiv <- [M] Few", "Fiv of the configuration is not defined in a module M"),
        ("CONSTANT N = 5 Five <- [Other] Few", "not defined in a module Other"),
        ('CONSTANT N = {1, "a"}', "cannot be compared"),
        ("CONSTANT N = {A_1, B_1}", "its name gives the model value A_1 the type A"),
        ("CONSTANT N = 5 _POSSIBLE Spec", "_POSSIBLE Spec is a temporal formula"),
    ],
)
def test_a_statement_that_makes_no_sense_is_refused(spec, statements, message):
    with pytest.raises(SpecError, match=message):
        spec(CYCLE, f"INVARIANT Below {statements}")


def test_an_operator_of_a_standard_module_is_replaced_there(spec):
    found = spec(CYCLE, "INVARIANT Natural CONSTANT N = 5 Nat <- [Naturals] Few")
    assert found.check().property == "Natural"


@pytest.mark.parametrize("word", ["_PERIODIC", "_RL_REWARD"])
def test_a_statement_that_steers_TLC_is_refused_as_a_limit(spec, word):
    with pytest.raises(CheckerLimitError, match=f"does not support {word}"):
        spec(CYCLE, f"CONSTANT N = 5 INVARIANT Below {word} Five")


@pytest.mark.parametrize(
    ("statements", "broken"),
    [
        ("_POSSIBLE First Last Wraps", ""),
        ("_POSSIBLE Last Far", "Far"),
        ("_POSSIBLE Jumps Wraps", "Jumps"),
        ("_POSSIBLE Last CONSTRAINT Below", "Last"),
        ("POSTCONDITIONS Counted", ""),
        ("POSTCONDITIONS Counted Miscounted", "Miscounted"),
    ],
)
def test_all_that_must_be_possible_and_all_postconditions_are_judged(spec, statements, broken):
    report = spec(CYCLE, f"CONSTANT N = 2 {statements}").check()
    assert (report.outcome, report.property) == ("broken" if broken else "holds", broken)


def test_a_search_that_was_cut_calls_nothing_impossible(spec):
    report = spec(CYCLE, "CONSTANT N = 2 _POSSIBLE Far").simulate(Limits(states=10))
    assert report.outcome == "cut"
    assert "_POSSIBLE Far was never true during the search" in report.cautions


def test_a_postcondition_is_judged_without_variables_too(spec):
    assert spec("ASSUME TRUE\nPost == FALSE", "POSTCONDITION Post").check().property == "Post"


def test_a_specification_sees_the_settings_of_its_search(spec):
    body = f"""{CYCLE}
Settings == TLCGet("config")
ASSUME Settings.mode = "simulate" /\\ Settings.depth = 7 /\\ ~Settings.deadlock
Early == Settings.mode = "simulate" => TLCGet("stats").traces < 3"""
    found = spec(body, "CONSTANT N = 2 INVARIANT Early CHECK_DEADLOCK FALSE")
    report = found.simulate(Limits(states=100, depth=7))
    assert (report.property, report.states) == ("Early", 15)
    with pytest.raises(SpecError, match="this assumption is false"):
        found.check()
