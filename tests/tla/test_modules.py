"""Extending and instantiating TLA+ modules, and configuring them."""

import pytest

from comitia.tla import ModelValue, SpecError, load


def test_an_instance_puts_expressions_in_the_place_of_constants(write):
    write("CONSTANT a\nDouble == 2 * a\nTimes(x) == a * x\nLOCAL Hidden == 1", name="Inner")
    spec = load(
        write(
            """
            I == INSTANCE Inner WITH a <- 5
            P(x) == INSTANCE Inner WITH a <- x + 1
            a == 7
            J == INSTANCE Inner
            V == <<I!Double, I!Times(3), P(1)!Double, P(2)!Times(2), J!Double>>
            """
        )
    )
    assert spec.value("V") == (10, 15, 4, 6, 14)


def test_a_module_within_a_module_is_used_there(spec):
    found = spec(
        """
---- MODULE Inner ----
CONSTANT a
Twice == 2 * a
====
I == INSTANCE Inner WITH a <- 21
V == I!Twice
"""
    )
    assert found.value("V") == 42


def test_a_local_definition_is_not_seen_by_those_who_extend_the_module(write):
    write("LOCAL Secret == 1\nOpen == Secret + 1", name="Lower")
    assert load(write("V == Open", head="EXTENDS Lower\n")).value("V") == 2
    with pytest.raises(SpecError, match="Secret has no meaning here"):
        load(write("V == Secret", head="EXTENDS Lower\n")).value("V")


def test_proofs_and_theorems_are_skipped(spec):
    found = spec(
        """
V == 1
THEOREM Easy == \\A x \\in {1} : x = 1
<1>1. SUFFICES ASSUME NEW x \\in {1} PROVE x = 1
  OBVIOUS
<1> QED BY <1>1 DEF V
W == 2
"""
    )
    assert found.value("W") == 2


def test_a_missing_module_is_named_with_the_place(spec):
    with pytest.raises(SpecError, match="there is no module Nowhere"):
        spec("V == 1", head="EXTENDS Nowhere\n")


CONFIG = """
\\* a remark
CONSTANTS (* a comment *)
    N = 3   Names = {n1, "two"}
    Size <- MySize
CONSTANT Flag = TRUE
CHECK_DEADLOCK FALSE
INVARIANT Small
INIT Begin
NEXT Step
"""


def test_a_configuration_gives_values_definitions_and_names(spec):
    found = spec(
        """
CONSTANTS N, Names, Size, Flag
VARIABLE x
MySize == N + 1
Begin == x = 0
Step == x < Size /\\ x' = x + 1
Small == x <= 4 /\\ Flag
""",
        CONFIG,
    )
    assert found.value("Names") == {ModelValue("n1"), "two"}
    report = found.check()
    assert (report.outcome, report.states, report.depth) == ("holds", 5, 5)


def test_a_definition_that_is_never_evaluated_does_not_stop_the_model(spec):
    found = spec(
        """
VARIABLE x
Fresh == CHOOSE v : v \\notin {0, 1}
Wild(n) == \\E y : y = n
Init == x = 0
Next == x' = (IF x = 7 THEN Fresh ELSE 1 - x) /\\ (x = 8 => Wild(x))
""",
        "INIT Init NEXT Next",
    )
    assert found.check().states == 2
    with pytest.raises(
        SpecError, match=r"M.tla, line 5, column 10: .*cannot choose from everything"
    ):
        found.value("Fresh")


def test_a_configuration_replaces_a_definition_of_one_module_for_all_who_use_it(write):
    write("CONSTANT Set\nNone == CHOOSE v : v \\notin Set\nAll == Set \\cup {None}", name="Inner")
    spec = """
CONSTANTS Set, Nobody
I == INSTANCE Inner
V == <<I!None, I!All>>
"""
    found = load(write(spec, "CONSTANTS Set = {1} Nobody = no None <- [Inner]Nobody"))
    assert found.value("V") == (ModelValue("no"), {1, ModelValue("no")})


def test_a_model_value_equals_only_itself(spec):
    found = spec(
        "CONSTANT a, b\nV == <<a = b, a = a, a = 1, a \\in {b, 2}>>", "CONSTANTS a = a b = b"
    )
    assert found.value("V") == (False, True, False, False)


@pytest.mark.parametrize(
    ("config", "says"),
    [
        ("", "constant N has no value"),
        ("CONSTANT N = 1 INVARIANT Nope", "Nope is not defined in M"),
        ("CONSTANT N = 1 FOO bar", "M.cfg, line 1, column .*expected"),
        ("CONSTANT N = 0", "line .*this assumption is false"),
    ],
)
def test_a_wrong_configuration_is_refused_with_the_cause(spec, config, says):
    with pytest.raises(SpecError, match=says):
        spec("CONSTANT N\nASSUME N > 0\nVARIABLE x\nInit == x = N\nNext == x' = x", config)


def test_files_may_have_a_byte_order_mark_and_comments_in_another_encoding(write):
    path = write("CONSTANT a")
    path.write_text(path.read_text(), encoding="utf-8-sig")
    path.with_suffix(".cfg").write_bytes(b"\xef\xbb\xbfCONSTANT a = 1 \\* caf\xe9")
    assert load(path).value("a") == 1


def test_a_module_may_use_those_that_follow_it_in_its_file(write):
    path = write("V == Later + 1", head="EXTENDS Second\n")
    more = "---- MODULE Second ----\nEXTENDS Naturals\nLater == 1\n====\n---- MODULE Notes ---- ?"
    path.write_text(path.read_text() + more)
    assert load(path).value("V") == 2


def test_a_part_of_a_definition_is_named_by_its_label_or_its_number(value):
    before = (
        "Inv == /\\ 1 > 2\n       /\\ low:: 3 + 4 > 5\nAll(n) == \\A i \\in {} : each(i):: i + n"
    )
    assert value("<<Inv!1, Inv!low, Inv!2!1, All(1)!each(2)>>", before) == (False, True, 7, 3)


def test_a_configuration_replaces_an_action_by_FALSE_and_an_operator_of_one_instance(write, spec):
    write("Op == 1", name="Inner")
    body = "I == INSTANCE Inner\nJ == INSTANCE Inner\nTwo == 2\nOff(n) == TRUE\n"
    found = spec(body + "V == <<I!Op, J!Op, Off(1)>>", "CONSTANTS I!Op <- Two Off <- FALSE")
    assert found.value("V") == (2, 1, False)


def test_formulas_that_no_checker_evaluates_may_stand_in_a_module(value):
    before = "A == \\EE y : [](y = 1)\nB == A -+-> A\nAXIOM \\A n : n = n"
    assert value("<(1, 2) /\\ \\cup({1}, {2}) = {1, 2}", before) is True


def test_a_replacement_may_use_the_definition_that_it_replaces(spec):
    body = "Op(n) == n + 1\nTwice(n) == 2 * Op(n)\nV == Op(3)"
    assert spec(body, "CONSTANT Op <- Twice").value("V") == 8


def test_a_configuration_gives_an_infix_operator_its_meaning(spec):
    body = "CONSTANT _ \\prec _\nLess(a, b) == a < b\nOf(F(_)) == F({{1}})\n"
    body += "V == <<1 \\prec 2, Of(UNION)>>"
    assert spec(body, "CONSTANT \\prec <- Less").value("V") == (True, {1})


def test_an_instance_does_not_tell_apart_the_variables_of_an_action_that_it_is_given(spec, write):
    pair = """VARIABLES a, b
Part == a' = 0 /\\ b' = 1
Can(A) == ENABLED A
CanPart == Can(Part)"""
    write(pair, name="Pair")
    body = """VARIABLE z
I == INSTANCE Pair WITH a <- z, b <- z
Outside == I!Part
Init == z = 0
Next == z' = z
Inv == I!CanPart /\\ I!Can(Next) /\\ ~I!Can(I!Part) /\\ ~I!Can(Outside)"""
    assert spec(body, "INIT Init NEXT Next INVARIANT Inv").check().outcome == "holds"


@pytest.mark.parametrize("text", ["<<1, 2>>", "[a |-> 1]", "1..3", "(a :> 1)"])
def test_a_configuration_with_an_expression_is_told_where_to_define_it(spec, text):
    with pytest.raises(SpecError, match="write CONSTANT Name <- Definition"):
        spec("CONSTANT C", f"CONSTANT C = {text}")


@pytest.mark.parametrize("module", ["Bags", "Graphs", "SequencesExtTheorems"])
def test_a_module_passes_on_the_operators_of_those_that_it_extends(spec, module):
    made = spec('V == BagCardinality("a" :> 2 @@ "b" :> 1)', head=f"EXTENDS {module}\n")
    assert made.value("V") == 3


def test_a_variable_may_replace_a_constant_that_has_an_assumption(write, spec):
    write("CONSTANT K\nASSUME K \\in Int\nSmall == K < 2", name="Bounds")
    body = "VARIABLE n\nB == INSTANCE Bounds WITH K <- n\nSpec == n = 0 /\\ [][n' = n + 1]_n"
    assert spec(body, "INVARIANT B!Small").check().depth == 3
