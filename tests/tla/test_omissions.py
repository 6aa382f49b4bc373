"""The checker never says that everything holds if it has left out text or steps."""

import pytest

from comitia.tla import SpecError, load
from comitia.tla.errors import CheckerLimitError
from comitia.tla.pluscal import translate
from comitia.tla.trace_validation.program_traces import follow, read_trace

LAMPS = """VARIABLES lamp, y
Init == lamp = <<0, 0>> /\\ y = 0
Flip(i) == lamp' = [lamp EXCEPT ![i] = 1 - @] /\\ y' = y
Pair(a, b) == <<a, b>>
Dark == lamp[2] = 0
Spec == Init /\\ """
BODY = "A { variable n = 0; { a: while (TRUE) { n := 1 - n } } }"
ALGORITHM = f"(* --algorithm {BODY} *)"
BY_HAND = "\nVARIABLE x\nInit == x = 0\nNext == x' = 1 - x"


def test_relations_for_parts_of_the_state_are_refused(spec):
    made = spec(LAMPS + "\\A i \\in 1..2 : [][Flip(i)]_<<lamp[i], y>>")
    for use in (made.check, lambda: made.next(made.initial()[0])):
        with pytest.raises(CheckerLimitError, match="no subscript holds all variables"):
            use()


@pytest.mark.parametrize("order", [1, -1])
def test_the_relation_for_the_whole_state_generates_the_steps(spec, order):
    parts = ["[][Flip(1) /\\ FALSE]_<<lamp[1]>>", "[][Flip(1) \\/ Flip(2)]_<<lamp, y>>"]
    made = spec(LAMPS + " /\\ ".join(parts[::order]), "INVARIANT Dark")
    assert made.check().property == "Dark"
    assert [step.label for step in made.next(made.initial()[0])] == ["Flip(2)"]


def test_a_state_whose_steps_another_relation_forbids_is_a_deadlock(spec):
    report = spec(LAMPS + "[][Flip(1)]_<<lamp, y>> /\\ [][FALSE]_lamp").check()
    assert "no step is possible" in report.reason


@pytest.mark.parametrize(
    ("subscript", "outcome"),
    [
        ("lamp", "cut"),
        ("<<lamp[1], y>>", "cut"),
        ("<<lamp, y % 2>>", "cut"),
        ("<<<<lamp>>, y, y + 1>>", "holds"),
        ("([a |-> lamp, b |-> y])", "holds"),
        ("(Pair(y, lamp))", "holds"),
        ("(<<y>> \\o Append(<<>>, lamp))", "holds"),
    ],
)
def test_a_subscript_must_hold_every_variable_whole(spec, subscript, outcome):
    assert spec(f"{LAMPS}[][Flip(1)]_{subscript}", "INVARIANT Dark").check().outcome == outcome


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (f"(* -- algorithm {BODY} *)", "exactly --algorithm"),
        (f"(* \N{EM DASH}algorithm {BODY} *)", "exactly --algorithm"),
        (f"(* --fair+ Algoritm {BODY} *)", "exactly --algorithm"),
        ("(* -algorithm A \\* first\n begin skip end algorithm *)", "exactly --algorithm"),
        (f"\\* --algorithm {BODY}", "not in a comment"),
        (f"====\n{ALGORITHM}", "not in a comment"),
        (f"(* old: {ALGORITHM} *)\n{ALGORITHM}", "line 5, .* another in line 4"),
        (f"(* --algorithm {BODY}\n--algorithm {BODY} *)", "another in line 4"),
    ],
)
def test_an_algorithm_that_would_be_ignored_is_refused(write, text, why):
    path = write(f"ASSUME 1 < 2\n{text}")
    for use in (lambda: load(path), lambda: translate(path.read_text(), path.name)):
        with pytest.raises(SpecError, match=why):
            use()


@pytest.mark.parametrize(
    "text",
    [
        "\\* ---- Algorithm state variables\n(* --algorithm A begin skip end algorithm *)",
        f"(* algorithm {BODY} *)\n{ALGORITHM}",
        f"{ALGORITHM}\n====\n{ALGORITHM}",
    ],
)
def test_prose_and_drafts_are_no_ignored_algorithms(spec, text):
    assert spec(text).check().outcome == "holds"


@pytest.mark.parametrize("text", [ALGORITHM, f"(* -- algorithm {BODY} *)"])
def test_an_algorithm_beside_other_formulas_leaves_the_result_open(write, spec, text):
    write(text + BY_HAND, name="Base")
    report = spec("", head="EXTENDS Base\n").check()
    assert report.outcome == "cut" and "the algorithm in Base.tla" in report.cautions[0]


@pytest.mark.parametrize("edit", ["  \\/ n' = 7", "ASSUME FALSE"])
def test_an_edited_translation_leaves_the_result_open(write, edit):
    path = write(ALGORITHM)
    path.write_text(translate(path.read_text(), "").replace("Spec ==", f"{edit}\nSpec =="))
    assert load(path, invariants=["n < 2"]).check().outcome == "cut"
    with pytest.raises(SpecError, match="is stale"):
        follow(load(path), read_trace(['{"n": 0}']))
