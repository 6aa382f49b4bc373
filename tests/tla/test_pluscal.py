"""The semantics of PlusCal algorithms, and the translator's error messages."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from comitia.cli import main
from comitia.tla import Spec, SpecError, load
from comitia.tla.pluscal import translate

Make = Callable[..., Spec]
Write = Callable[..., Path]

RACE = """(* --algorithm Race
variables counter = 0;
define
  Counted == (\\A t \\in 1..2 : pc[t] = "Done") => counter = 2
end define;
process Thread \\in 1..2
variable seen = 0;
begin
  Read: seen := counter;
  Write: counter := seen + 1;
end process;
end algorithm; *)"""
RACE_IN_BRACES = """(* --algorithm Race {
variables counter = 0;
define {
  Counted == (\\A t \\in 1..2 : pc[t] = "Done") => counter = 2
}
process (Thread \\in 1..2)
variable seen = 0;
{
  Read: seen := counter;
  Write: counter := seen + 1
}
} *)"""


def braces(text: str, before: str = "") -> str:
    """Return an algorithm in the C syntax; in a test's module it begins in line 3."""
    return f"(* {before} --algorithm A {{ {text} }} *)"


def ends(spec: Spec, *names: str) -> set[Any]:
    """Return the values of these variables in the states that no step changes."""
    seen, found = list(spec.initial()), set()
    for state in seen:
        after = [step.state for step in spec.next(state) if step.state != state]
        seen += [each for each in dict.fromkeys(after) if each not in seen]
        if not after:
            values = tuple(state[name] for name in names)
            found.add(values if len(names) > 1 else values[0])
    return found


def run(*words: object) -> Result:
    return CliRunner().invoke(main, list(map(str, words)))


@pytest.mark.parametrize("text", [RACE, RACE_IN_BRACES])
def test_a_counterexample_names_the_labels_and_their_lines(spec: Make, text: str) -> None:
    assert (spec(text).check().states, spec(text).check().outcome) == (13, "holds")
    report = spec(text, "SPECIFICATION Spec INVARIANT Counted").check()
    assert report.property == "Counted"
    assert "  2  Read(1)  (M.tla, line 11)\n" in str(report.counterexample)
    assert "  5  Write(2)  (M.tla, line 12)\n" in str(report.counterexample)


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("a: x := 1; y := x + 1", {(1, 2)}),
        ("a: x := 1 || y := x + 1", {(1, 1)}),
        ("a: if (x = 0) x := 5; else y := 7; b: y := y + x", {(5, 5)}),
        ("a: if (x = 1) { x := 5 } else if (x = 0) { x := 6 }; y := x", {(6, 6)}),
        ("a: either x := 1 or y := 1 or { await FALSE; x := 9 }", {(1, 0), (0, 1)}),
        ("a: with (i \\in 1..2, j = i * 10) { x := i; y := j }", {(1, 10), (2, 20)}),
        ("a: while (x < 3) { x := x + 1; b: y := y + x }; x := -x", {(-3, 6)}),
        ("a: x := x + 1; if (x < 3) goto a; b: y := x; goto Done; c: y := 0", {(3, 3)}),
        ("a: if (x = 0) { x := 1; b: x := 2 }; c: y := x", {(2, 2)}),
        ("a: x := 1; y := [x |-> x + 1].x", {(1, 2)}),
        ("a: x := 1 = 1; y := x \\/ FALSE", {(True, True)}),
        ("a: x := <<1, 2>>; b: x[1] := x[2] || x[2] := @ + x[1]", {((2, 3), 0)}),
        ("x := 1; x := x + 1; while (y < x) y := y + 1", {(2, 2)}),
    ],
)
def test_statements_have_their_meaning(spec: Make, body: str, expected: set[Any]) -> None:
    assert ends(spec(braces(f"variables x = 0, y = 0; {{ {body} }}")), "x", "y") == expected


def test_the_statements_of_the_p_syntax_have_the_same_meaning(spec: Make) -> None:
    text = """(* --algorithm A
    variables x \\in 1..3; y = 0;
    begin
      a: if x = 1 then y := 10 elsif x = 2 then y := 20 else skip end if;
      b: while x > 0 do x := x - 1 end while;
         either when y > 0 or with i \\in {1, 2}; j = 1 do y := y + i + j end with end either;
    end algorithm  It's prose from here on; "quotes and `marks' do no harm. *)"""
    assert ends(spec(text), "y") == {10, 12, 13, 20, 22, 23, 2, 3}


def test_bullets_stay_below_each_other_when_names_grow(spec: Make) -> None:
    text = """(* --algorithm A
    variable out = FALSE;
    macro Set(to, long) begin
      to := long = 0 \\/ /\\ long = 1
                        /\\ \\/ FALSE
                           \\/ TRUE
    end macro
    process P \\in {1}
    variable v = 0;
    begin
      a: v := 1;
         await v = 1 /\\ \\/ /\\ v = 2
                           /\\ TRUE
                        \\/ v = 1;
         Set(out, IF /\\ v = 1
                     /\\ TRUE THEN 1 ELSE 2);
    end process
    end algorithm *)"""
    assert ends(spec(text), "out") == {True}


@pytest.mark.parametrize("body", ["a: M(2); b: M(3)", "M(2); M(3)"])
def test_a_loop_in_a_macro_takes_the_label_of_the_call(spec: Make, body: str) -> None:
    macro = "macro M(most) { while (x < most) { x := x + 1 } }"
    report = spec(braces(f"variable x = 0; {macro} {{ {body} }}")).check()
    assert (report.outcome, report.states) == ("holds", 6)


def test_a_macro_takes_expressions_and_parts_of_variables(spec: Make) -> None:
    text = """variable r = [a |-> <<0, 0>>, n |-> 0];
    macro Double(to, n) { to := n * 2 }
    macro Second(to, n) { Double(to[2], [n |-> n].n + 1) }
    { a: Second(r.a, 1 + 1) }"""
    ((found),) = ends(spec(braces(text)), "r")
    assert found == {"a": (0, 6), "n": 0}


def test_procedures_recurse_and_restore_their_variables(spec: Make) -> None:
    text = """variable sums = [p \\in 1..3 |-> 0];
    procedure Sum(n = 0) variable own = n * 10; {
      s1: if (n = 0) return;
      s2: call Sum(n - 1);
      s3: sums[self] := sums[self] + own; return
    }
    procedure Twice(m) { t: call Sum(2 * m); return }
    process (P \\in {1}) { p: call Sum(3); goto Done }
    process (Q = 1 + 1) { q: call Twice(self) }"""
    assert ends(spec(braces(text)), "sums", "stack") == {((60, 100, 0), ((), ()))}


def test_a_procedure_that_does_not_return_is_a_deadlock(spec: Make) -> None:
    report = spec(braces("procedure F() { f: skip } { a: call F() }")).check()
    assert report.outcome == "broken" and 'pc = "Error"' in str(report.counterexample)


def test_each_process_chooses_from_its_own_set(spec: Make) -> None:
    text = "process (P \\in 1..2) variables a = self, b \\in {a, 7}; { p: skip }"
    assert {state["b"] for state in spec(braces(text)).initial()} == {
        (1, 2),
        (1, 7),
        (7, 2),
        (7, 7),
    }


def test_a_variable_without_a_value_needs_no_configuration(spec: Make) -> None:
    (state,) = spec(braces("variable x; { a: x := 1 }")).initial()
    assert state["x"].name == "defaultInitValue"


def test_names_that_two_processes_use_are_told_apart_as_by_TLC(spec: Make) -> None:
    text = " ".join(
        f"process ({name} = {n}) variable v = {n}; {{ a: v := v + 1; if (v < 3) goto a }}"
        for n, name in enumerate(["One", "Two", "Three"])
    )
    made = spec(braces(text))
    assert list(made.initial()[0]["pc"].values()) == ["a_", "a_T", "a"]
    assert ends(made, "v_", "v_T", "v") == {(3, 3, 3)}


def test_processes_that_repeat_one_step_need_no_pc(spec: Make) -> None:
    made = spec(braces("variable x = 0; process (P = 1) { a: while (TRUE) { x := 1 - x } }"))
    assert made.variables == ["x"]
    assert [step.label for step in made.next({"x": 0})] == ["P"]


@pytest.mark.parametrize(
    ("fair", "mark", "options", "outcome"),
    [
        ("", "", "", "broken"),
        ("fair", "", "", "broken"),
        ("fair", "+", "", "holds"),
        ("fair+", "", "", "holds"),
        ("fair+", "-", "", "broken"),
        ("", "", "PlusCal options (sf)", "holds"),
        ("", "+", "PlusCal options (-wf)", "holds"),
        ("fair+", "", "PlusCal options (nof)", "broken"),
    ],
)
def test_a_step_that_is_possible_now_and_then_needs_strong_fairness(
    spec: Make, fair: str, mark: str, options: str, outcome: str
) -> None:
    text = f"""variable open = FALSE;
    procedure Pass() {{ wait:{mark} await open; return }}
    fair process (Door = 0) {{ swing: while (TRUE) {{ open := ~open }} }}
    {fair} process (Guest \\in {{1}}) {{ enter: call Pass() }}"""
    body = braces(text, options) + '\nIn == <>(pc[1] = "Done")'
    assert spec(body, "SPECIFICATION Spec PROPERTY In").check().outcome == outcome


def test_a_fair_algorithm_ends_and_an_unfair_one_may_stop(spec: Make) -> None:
    config = "SPECIFICATION Spec PROPERTY Termination"
    assert spec("(* --fair algorithm A { { a: skip } } *)", config).check().outcome == "holds"
    assert spec("(* --algorithm A { { a: skip } } *)", config).check().outcome == "broken"


def test_the_option_termination_checks_that_the_algorithm_ends(spec: Make) -> None:
    options = "PlusCal options (termination)"
    assert spec(braces("{ a: skip }", options)).check().outcome == "holds"
    assert spec(braces("{ a: goto a }", options)).check().property == "Termination"


def test_a_plus_in_an_unfair_process_is_noted(spec: Make) -> None:
    report = spec(braces("process (P = 1) { a:+ skip }")).check()
    assert any("the + of the label a (M.tla, line 3) has no" in note for note in report.cautions)


def test_the_option_label_adds_what_is_missing(spec: Make) -> None:
    text = "variable x = 0; process (P = 1) { x := 1; a: x := 2; x := 3 }"
    made = spec(braces(text, "PlusCal options (label, labelRoot L)"))
    assert list(made.algorithms[0].actions) == ["L1", "a", "L2"]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("process (P = 1) {\nx := 1 }", "needs a label: it is the first of P"),
        ("{ a: skip;\nwhile (x < 1) skip }", "needs a label: it is a while"),
        ("{ a: x := 1;\nx := 2 }", "assign to x only once"),
        ("{ a: if (TRUE) x := 1;\nx := 2 }", "assign to x only once"),
        ("{ a: goto a;\nskip }", "it follows a goto"),
        ("{ a: if (TRUE) { b: skip };\nskip }", "the if of line 3, which holds the label b"),
        ("{ a: either goto a or skip;\nskip }", "the either of line 3, which holds a goto"),
        ("procedure F() { f: return } { a: call F();\nskip }", "it follows a call"),
        ("procedure F(n) { f: n := 1;\nreturn } { a: skip }", "assign to n only once"),
        ("{ a: with (i = 1) {\nb: skip } }", "cannot hold a label"),
        ("{ a: with (i = 1) { x := 1;\nx := 2 } }", "which a with cannot hold"),
        ("macro M() {\nb: skip } { a: M() }", "a macro cannot hold a label"),
        ("macro M() { x := 1 } { a: M();\nM() }", "this macro in line 3 needs a label"),
        ("macro M() { while (x < 1) x := 1 } { a: skip;\nM() }", "a label: it is a while"),
        ("macro M() {\nM() } { a: M() }", "calls itself"),
        ("macro M(v) { v := 1 } { a: M(\nx + 1) }", "must be a variable"),
        ("macro M(v) { skip } { a:\nM() }", "M takes 1 argument, not 0"),
        ("macro M() { skip } { a:\ncall M() }", "M is a macro"),
        ("procedure F() { f: return } { a:\nF() }", "write call before it"),
        ("{ a:\ngoto b }", "has no label b; it has a, Done"),
        ("{ a:\nreturn }", "only a procedure can return"),
        ("{ a: skip;\na: skip }", "a is declared already, in line 3"),
        ("process (P = 1) variable\nx = 1; { a: skip }", "x is declared already"),
        ("{\nDone: skip }", "reserves the label Done"),
        ("{\nInit: skip }", "the translation defines Init"),
        ("{ a:\ny := 1 }", "y is no variable"),
        ("{ a: x := 1 ||\nx := 2 }", "assigns twice to x"),
        ("{ a: with (\nx = 1) skip }", "with needs a new name"),
        ("{ a:\nx = 1 }", "an assignment is written with :="),
        ("{ a:\nx := 1\nb: skip }", "expected a semicolon after 1, and found b"),
        ("{ a: x :=\n; }", "expected an expression"),
        ("{ a: x :=\n` }", "has no meaning"),
        ("{ a: skip;\nx := unknown }", "unknown"),
    ],
)
def test_a_mistake_is_named_at_its_line(spec: Make, text: str, message: str) -> None:
    with pytest.raises(SpecError) as raised:
        spec(braces(f"variable x = 0; {text}")).check()
    assert message in raised.value.text
    assert raised.value.place is not None and raised.value.place.line == 4


def test_a_definition_cannot_see_the_variable_of_a_process(spec: Make) -> None:
    with pytest.raises(SpecError, match=r"line 3, .* line 4"):
        spec(braces("define { D == v } process (P = 1)\nvariable v = 0; { a: skip }"))


def test_a_false_assertion_names_its_label_and_its_process(spec: Make) -> None:
    report = spec(braces("process (P \\in 1..3) { a: skip; b: assert self # 2 }")).check()
    assert report.reason.endswith(", in b(2) from the last state")


def test_a_later_module_of_the_file_has_its_algorithm_and_its_lines(write: Write) -> None:
    later = "====\n---- MODULE Later ----\n" + braces("{ a: goto nowhere }")
    with pytest.raises(SpecError, match=r"M\.tla, line 7, .* has no label nowhere"):
        load(write(braces("{ a: skip }") + "\nL == INSTANCE Later\n" + later))


def test_errors_in_a_step_point_into_the_algorithm(spec: Make) -> None:
    failed = spec(braces("variable x = 0; { a: x := 1;\n  assert x = 2 }")).check()
    assert failed.outcome == "broken" and "M.tla, line 4, column 3" in failed.reason
    empty = spec(braces("variable x = <<>>; { a: skip;\n  x := Head(x) }")).check()
    assert "M.tla, line 4, column 8" in empty.reason


@pytest.mark.parametrize("between", ["", " ", "\n\\* BEGIN TRANSLATION\n\n\\* END TRANSLATION\n"])
def test_lines_after_the_algorithm_keep_their_numbers(write: Write, between: str) -> None:
    path = write(braces("{ a: skip }") + between + "Wrong == )")
    lines = path.read_text().splitlines()
    with pytest.raises(SpecError) as raised:
        load(path)
    assert raised.value.place == ("M.tla", len(lines) - 1, len(lines[-2]))


def test_a_model_extends_a_module_with_an_algorithm(write: Write) -> None:
    write(RACE, name="Race")
    model = write("", "SPECIFICATION Spec INVARIANT Counted", head="EXTENDS Race\n")
    assert "Read(1)  (Race.tla, line 11)" in str(load(model).check().counterexample)


def test_an_algorithm_beside_a_specification_by_hand_is_not_checked(spec: Make) -> None:
    body = braces("in prose") + "\nVARIABLE x\nInit == x = 0\nNext == x' = 1 - x"
    report = spec(body).check()
    assert report.states == 2 and "the algorithm in M.tla is not checked" in report.cautions[0]


def test_a_stale_translation_is_noted_and_the_algorithm_is_checked(write: Write) -> None:
    path = write(braces("variable x = 0; { a: x := 1; b: assert x = 1 }"))
    path.write_text(translate(path.read_text(), path.name))
    assert not any("stale" in note for note in load(path).check().cautions)

    path.write_text(path.read_text().replace("a: x := 1;", "\n\na: (* one *) x:=1;"))
    assert not any("stale" in note for note in load(path).check().cautions)

    path.write_text(path.read_text().replace("x:=1", "x := 2"))
    report = load(path).check()
    assert report.outcome == "broken"
    assert "the translation in M.tla is stale: it differs in a." in report.cautions[0]
    assert "run comitia translate first" in run("check", path, "--tlc").output


def test_a_definition_that_only_the_stale_translation_has_is_explained(write: Write) -> None:
    path = write(RACE, "SPECIFICATION Spec INVARIANT Mine")
    path.write_text(translate(path.read_text(), "").replace("\\* END", "Mine == TRUE\n\\* END"))
    with pytest.raises(SpecError, match=r"(?s)Mine is not defined.*it differs in Mine"):
        load(path)


def test_the_command_writes_a_translation_that_stands_by_itself(write: Write) -> None:
    path = write(RACE + "\nAfter == counter < 3", "SPECIFICATION Spec INVARIANT After")
    before = b"caf\xe9\r\n" + path.read_bytes().replace(b"\n", b"\r\n")
    path.write_bytes(before)
    assert run("translate", "--check", path).exit_code == 1 and path.read_bytes() == before

    assert run("translate", path).exit_code == 0
    after = path.read_bytes()
    head, tail = after.split(b"\\* BEGIN TRANSLATION")[0], after.split(b"END TRANSLATION\r\n")[1]
    assert head + tail == before and after.count(b"\n") == after.count(b"\r\n")
    assert run("translate", "--check", path).exit_code == 0
    assert "is current" in run("translate", path).output and path.read_bytes() == after

    path.write_bytes(after.replace(b"--algorithm", b""))
    assert not load(path).algorithms and load(path).check().states == 13


def test_the_command_leaves_a_file_with_a_mistake_as_it_is(write: Write) -> None:
    for body, message in [("X == 1", "holds no algorithm"), (braces("{ a: goto b }"), "no label")]:
        path = write(body)
        before, result = path.read_bytes(), run("translate", path)
        assert result.exit_code == 2 and message in result.output and path.read_bytes() == before


def test_a_call_before_a_return_leaves_an_earlier_call_its_parameters(spec):
    text = """variable sum = 0;
procedure Leaf() { l: return }
procedure Down(n) {
  a: if (n = 0) { call Leaf(); return };
  b: call Down(n - 1);
  c: sum := sum + n; return
}
{ m: call Down(3); e: assert sum = 6 }"""
    assert spec(braces(text)).check().outcome == "holds"


@pytest.mark.parametrize("head", ["", "process (P \\in 0..1)", "process (P = 1)"])
def test_a_deadlock_at_the_end_of_a_procedure_names_the_missing_return(spec, head):
    report = spec(braces(f"procedure F() {{ f: skip }} {head} {{ m: call F() }}")).check()
    assert report.outcome == "broken"
    assert "without a return" in report.reason


@pytest.mark.parametrize(
    "text",
    [
        "variables \\* n = 0;\nbegin skip end algorithm",
        "{ variables process (P = 1) variable (* v *) { a: skip } }",
    ],
)
def test_a_list_of_variables_may_be_empty(spec, text):
    assert spec(f"(* --algorithm A {text} *)").check().states == 2


@pytest.mark.parametrize(("other", "current"), [(7, True), (8, False)])
def test_a_dependent_choice_as_TLC_translates_it_is_not_stale(write, other, current):
    path = write(braces("process (P \\in 1..2) variables a = 1, b \\in {a, 7}; { p: skip }"))
    text = translate(path.read_text(), "")
    begin, end = text.index("/\\ b \\in ["), text.index("\n  /\\ pc = [")
    theirs = f"/\\ b \\in [1..2 -> {{a[CHOOSE self \\in 1..2 : TRUE], {other}}}]"
    path.write_text(text[:begin] + theirs + text[end:])
    assert load(path).algorithms[0].current == current
