"""Evaluation is lazy, and a limit of the checker is not reported as a violated property."""

import pytest
from click.testing import CliRunner

from comitia.cli import main

HEAD = """VARIABLE q
Or(test, value, other) == IF test THEN value ELSE other
First(s) == Or(s # <<>>, Head(s), 0)
In(item, set) == item \\in set
With(F(_, _), s) == F(s # <<>>, Head(s))
RECURSIVE Down(_), Even(_), Odd(_)
Down(n) == Or(n = 0, 0, Down(n - 1))
Even(n) == n = 0 \\/ Odd(n - 1)
Odd(n) == n # 0 /\\ Even(n - 1)
Ten == [i \\in 1..10 |-> Len(q)]
Natural(S) == \\A n \\in S : LET unused == q IN n >= 0
Init == q = <<>>
"""


@pytest.mark.parametrize(
    "invariant",
    [
        "First(q) = 0",
        "LET If(a, b) == a => b \\/ q = <<1>> IN If(q # <<>>, Head(q) = 0)",
        "With(LAMBDA has, it : IF has THEN it ELSE 0, q) = 0",
        "Down(Len(q) + 3) = 0",
        "Even(2 * Len(q))",
        "Assert(TRUE, Head(q))",
        "In(Ten, [1..10 -> 0..9])",
        "In(Ten, [1..10 -> Len(q)..9])",
        "LET All == [1..10 -> Len(q)..9] IN Ten \\in All",
        "LET Has(set) == Ten \\in set IN Has([1..10 -> Len(q)..9])",
        "Ten \\in [1..10 -> 0..9] \\cup {<<>>}",
        "Ten \\in [1..10 -> 0..9] \\ {<<>>}",
        "Ten \\in [1..10 -> 0..9] \\cap Seq(Nat)",
        "Ten \\in UNION {[1..n -> 0..9] : n \\in 1..10}",
        "Ten \\in UNION {[1..10 -> Int \\cup {q}]}",
        "{Ten} \\subseteq [a : 1..999, b : [1..3 -> 1..999]] \\cup [1..10 -> 0..9]",
        "UNION {{n \\in {Len(q), 7} : n = i} : i \\in {7, 8}} = {7}",
        "7 \\in UNION {{n \\in Nat : n = i + Len(q)} : i \\in 6..9}",
        "7 \\in [i \\in 1..9 |-> {n \\in Nat : n < 9 - i}][1 + 0 * Len(q)]",
        "(0..10^12) \\cap {Len(q), -1} = {Len(q)}",
        "[[n \\in Nat |-> 0] EXCEPT ![1] = @ + Len(q)][1] = Len(q)",
        "[n \\in 0..10^9 |-> n][Len(q)] = Len(q)",
        "LET f[n \\in Nat] == n + Len(q)  At(g) == g[0] IN At(f) = Len(q)",
        "Natural({Len(q)})",
        "\\A n \\in {q} : LET Has(S) == \\E i \\in S : LET a == n  B(j) == a IN TRUE IN Has({n})",
        "Len(q) \\in (1..10^400) \\cup {0}",
    ],
)
def test_an_argument_or_a_set_is_computed_only_as_far_as_it_is_needed(spec, invariant):
    report = spec(f"{HEAD}Next == q' = <<First(q)>>\nInv == {invariant}", "INVARIANT Inv").check()
    assert (report.outcome, report.states) == ("holds", 2), report


@pytest.mark.parametrize(
    ("action", "states"),
    [
        ("\\A i \\in 1..2 : In(q', {<<1>>})", 2),
        ("q' \\subseteq {1, 2}", 5),
        ("(q' = <<1>>) \\cdot (q' = q \\o q) /\\ Len(q') = 2", 2),
        ("(LET later == q' IN later) = <<1>>", 2),
        ("Even(2) /\\ q' = <<1>>", 2),
        ("IF Len(q) < 2 THEN q' = <<1>> ELSE q' \\in 1..10^400", 2),
    ],
)
def test_an_action_gives_a_variable_its_value_in_every_way_that_TLC_knows(spec, action, states):
    assert spec(f"{HEAD}Next == {action}").check().states == states


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("Next == q' \\in SUBSET (1..40)", "too many to enumerate"),
        ("Next == q' = 0..10^30", "too many to enumerate"),
        ("Next == \\E n \\in Nat : q' = n", "Nat is infinite"),
        ("Next == q' = CHOOSE n : n > 0", "cannot choose from everything"),
        ("Next == q' = Down(-1 - Len(q))", "too deep a recursion"),
        ("Next == UNCHANGED q\nInv == \\A n \\in Nat : n >= Len(q)", "Nat is infinite"),
    ],
)
def test_a_limit_of_the_checker_has_the_status_of_a_search_that_did_not_end(write, text, says):
    path = write(HEAD + text, "INVARIANT Inv" if "Inv" in text else "")
    result = CliRunner().invoke(main, ["check", str(path)])
    assert result.exit_code == 3, result.output
    assert "a limit of the checker: M.tla, line" in result.output
    assert says in result.output
    assert "✘" not in result.output


def test_a_name_for_a_random_choice_has_one_value_and_its_set_is_not_written_out(spec):
    body = """VARIABLES x, y, z
Some == RandomSubset(3, [1..20 -> [a : 0..10^9, b : SUBSET (1..40)]])
Set(value) == x' = value /\\ y' = value
Init == x = 0 /\\ y = 0 /\\ z \\in Some
Next == /\\ x = 0 /\\ UNCHANGED z
        /\\ \\/ LET r == RandomElement(1..10^9) IN x' = r /\\ y' = r
           \\/ x = 0 /\\ Set(RandomElement(1..10^9))
Inv == x = y /\\ z \\in Some"""
    head = "EXTENDS Integers, TLC, Randomization\n"
    report = spec(body, "INVARIANT Inv CHECK_DEADLOCK FALSE", head=head).check()
    assert (report.outcome, report.states) == ("holds", 9)


def test_a_set_that_is_only_described_is_written_out_for_its_text(value):
    assert value('ToString({n \\in 1..99 : n < 3}) \\o ToString("a")') == '{1, 2}"a"'


def test_a_recursive_action_gives_variables_their_values(spec):
    body = """VARIABLES x, y
RECURSIVE Down(_)
Down(n) == n > 0 /\\ (x' = n \\/ Down(n - 1))
Init == x = 0 /\\ y = 0
Next == x = 0 /\\ Down(3) /\\ y' = 2 * x'
Inv == y = 2 * x /\\ ENABLED Down(1) /\\ ~ENABLED (Down(1) /\\ x' = 2)"""
    report = spec(body, "INVARIANT Inv CHECK_DEADLOCK FALSE").check()
    assert (report.outcome, report.states, report.generated) == ("holds", 4, 4)
