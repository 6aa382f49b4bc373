"""Semantic errors in a specification are reported before the search, never as success."""

import pytest

from comitia.tla import SpecError, load
from comitia.tla.checking.infinite_parameter_sets import WitnessSet

COUNTER = """VARIABLE x
Init == x = 0
Next == x' = (x + 1) % 3
Spec == Init /\\ [][Next]_x
"""

MISTAKES = [
    ("Next == x' = 0", "Next is defined already, in line 5 of M.tla"),
    ("VARIABLE x", "x is defined already"),
    ("Len(s) == 0", "Len is defined already, in a standard module"),
    ("Inv == \\A x \\in 0..1 : x < 2", "x is defined already"),
    ("F(x) == x", "x is defined already"),
    ("F(a, a) == a", "a is defined already"),
    ("F == \\A a \\in {} : {a \\in {} : TRUE} = {}", "a is defined already"),
    ("F == LET Init == 1 IN Init", "Init is defined already"),
    ("Unused == Nxet", "Nxet has no meaning here; is it Next"),
    ("A == B\nB == 1", "B has no meaning here, before .* line 8"),
    ("F(n) == F(n - 1)", "declare it as RECURSIVE"),
    ("RECURSIVE F(_)", "F is declared as RECURSIVE, and not defined"),
    ("RECURSIVE F(_)\nF(a, b) == 1", "F takes 1 argument"),
    ("F == Range(<<1>>)", "add Functions to EXTENDS"),
    ("F(a) == a\nG == F", "F takes 1 argument, and is given 0"),
    ("F == x(1)", "x takes 0 arguments"),
    ("F(G(_)) == G(1)\nH == F(1)", "expected an operator that takes 1 argument"),
    ("F == LAMBDA a : a", "only as the argument"),
    ("F == @", "only in the new value"),
    ("F == x''", "primed .* this is an action"),
    ("P(a) == a'\nF == P(x')", "primed .* this is an action"),
    ("F == []Next", r"allows only \[\]\[A\]_v"),
    ("F == <>[Next]_x", "allows only"),
    ("F == Next ~> x = 1", "allows only"),
    ("F == [](<<Next>>_x => [](x = 7))", "an action stands beside a temporal formula"),
    ("F == Next /\\ <>(x = 1)", "an action stands beside a temporal formula"),
    ("F == ENABLED Spec", "this is a temporal formula"),
    ("F == WF_x(Spec)", "this is a temporal formula"),
    ("ASSUME x = 1", "an assumption must be a constant"),
    ("F == Init!nothing", "Init has no part nothing"),
]


@pytest.mark.parametrize(("text", "says"), MISTAKES)
def test_a_mistake_is_refused_with_its_place_even_in_a_definition_that_is_not_used(
    spec, text, says
):
    with pytest.raises(SpecError, match=says) as caught:
        spec(COUNTER + text)
    assert caught.value.place.line in (7, 8)


@pytest.mark.parametrize(
    ("config", "says"),
    [
        ("SPECIFICATION Spec INVARIANT Next", "INVARIANT Next is an action: to check every step"),
        ("SPECIFICATION Spec INVARIANT Spec", "is a temporal formula: name it in PROPERTY"),
        ("SPECIFICATION Spec PROPERTY Next", "PROPERTY Next is an action"),
        ("SPECIFICATION Spec CONSTRAINT Next", "name it in ACTION_CONSTRAINT"),
        ("INIT Next NEXT Next", "INIT Next is an action"),
        ("SPECIFICATION Spec NEXT Next", "keep one"),
        ("SPECIFICATION Spec SPECIFICATION Fair", "only one SPECIFICATION"),
        ("SPECIFICATION INVARIANT Init", "expected a name after SPECIFICATION"),
        ("SPECIFICATION Spec CHECK_DEADLOCK false", "expected TRUE or FALSE"),
        ("SPECIFICATION Spec CONSTANT x = 1", "x is a variable"),
        ("SPECIFICATION Fair CHECK_DEADLOCK FALSE", r"Fair has no part \[\]\[Next\]_vars"),
        ("INIT Init CHECK_DEADLOCK FALSE", "INIT and no NEXT"),
        ("SPECIFICATION Spec CONSTRAINT Never", "excludes every initial state"),
    ],
)
def test_a_configuration_that_would_check_nothing_or_something_else_is_refused(spec, config, says):
    with pytest.raises(SpecError, match=says):
        spec(COUNTER + "Fair == Init /\\ WF_x(Next)\nNever == x > 7", config).check()


def test_a_constant_that_the_specification_lacks_is_named_in_a_note(spec):
    report = spec(COUNTER, "CONSTANTS Nodes = 3 a = a INVARIANT Init").check()
    assert report.cautions == ["M has no constant Nodes"]


def test_a_module_without_variables_is_checked_only_if_it_claims_something(spec):
    with pytest.raises(SpecError, match="nothing to check"):
        spec("Inv == 1 > 2").check()
    assert spec("Inv == 1 > 2", "INVARIANT Inv").check().property == "Inv"
    assert spec("Inv == 1 < 2", "INVARIANT Inv").check().outcome == "holds"
    with pytest.raises(SpecError, match="there is no initial predicate"):
        spec("VARIABLE x\nASSUME 1 < 2", name="Forgotten")
    report = spec("VARIABLE x\nASSUME PrintT(1 + 2)", name="Toolbox").check()
    assert "only the assumptions were checked" in report.cautions[0]


def test_an_initial_state_that_a_constraint_excludes_can_break_a_property(spec):
    body = "VARIABLE x\nSpec == x \\in 0..3 /\\ [][UNCHANGED x]_x\nLow == x < 2\nP == x < 3"
    report = spec(body, "SPECIFICATION Spec CONSTRAINT Low PROPERTY P").check()
    assert (report.property, report.counterexample[-1][1]) == ("P", {"x": 3})


def test_two_modules_may_define_one_name_only_in_the_same_words(write):
    write("Max == 1", name="A")
    write("Max ==   1", name="B")
    write("Max == 2", name="C")
    assert load(write("", head="EXTENDS A, B\n")).value("Max") == 1
    for head in ("EXTENDS A, C\n", "EXTENDS A\nINSTANCE C\n"):
        with pytest.raises(SpecError, match=r"Max is defined twice: in line 3 of A.tla, and .*C"):
            load(write("", head=head))


def test_an_operator_of_the_community_gives_way_only_where_it_is_defined_again(write):
    write("Top == Max({1, 2})", name="A", head="EXTENDS FiniteSetsExt\n")
    found = load(write("CONSTANT Max\nV == <<Top, Max>>", "CONSTANT Max = 7", head="EXTENDS A\n"))
    assert found.value("V") == (2, 7)


def test_modules_that_use_each_other_are_refused(write):
    write("", name="A", head="EXTENDS M\n")
    with pytest.raises(SpecError, match="uses M uses A again"):
        load(write("", head="EXTENDS A\n"))


@pytest.mark.parametrize(
    ("instance", "says"),
    [
        ("WITH c <- 1, v <- x, typo <- 2", "Inner has no constant or variable typo"),
        ("WITH c <- 1", "add WITH v <-"),
        ("WITH c <- 1, v <- x'", "what stands for the variable v must be"),
        ("WITH c <- x, v <- x\nASSUME I!Same", "an assumption must be a constant"),
        ("WITH c <- 1, v <- x\nF == I!Other", "Other has no meaning in I"),
        ("WITH c <- 1, v <- x\nF == I", "I is an instance"),
    ],
)
def test_an_instance_must_fit_its_module(write, spec, instance, says):
    write("CONSTANT c\nVARIABLE v\nSame == c = c", name="Inner")
    with pytest.raises(SpecError, match=says):
        spec(f"{COUNTER}I == INSTANCE Inner {instance}")


def test_an_instance_without_a_name_does_not_replace_the_constants_around_it(write, spec):
    write("CONSTANTS a, b\nBoth == <<a, b>>", name="Inner")
    body = "CONSTANTS a, b\nINSTANCE Inner WITH a <- a, b <- b + 1\nV == <<Both, b>>"
    assert spec(body, "CONSTANTS a = 1 b = 2").value("V") == ((1, 3), 2)


def test_the_variables_of_an_instance_are_unknowns_only_in_its_own_ENABLED(write, spec):
    write("VARIABLES a, b\nPart == a' = 0 /\\ b' = 1\nCan == ENABLED Part", name="Pair")
    body = COUNTER + "I == INSTANCE Pair WITH a <- x, b <- x\nInv == I!Can /\\ ~ENABLED I!Part"
    assert spec(body, "INVARIANT Inv").check().outcome == "holds"


def test_constants_that_stand_for_each_other_are_refused(spec):
    with pytest.raises(SpecError, match="in a cycle"):
        spec(COUNTER + "CONSTANTS A, B\nInv == A", "CONSTANTS A <- B B <- A INVARIANT Inv")


@pytest.mark.parametrize("endless", ["Ballot \\cup {0}", "Ballot \\ {0}"])
def test_a_set_made_of_all_ballots_is_not_enumerated_as_those_that_occur(write, endless):
    path = write(f"CONSTANT Ballot\nV == \\A b \\in {endless} : b < 2")
    with pytest.raises(SpecError, match="is infinite"):
        load(path, constants={"Ballot": WitnessSet(int)}).value("V")
