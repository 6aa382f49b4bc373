"""The result carries a note if a model checks less than it appears to."""

import pytest

CYCLE = "VARIABLE x\nInit == x = 0\nNext == x' = (x + 1) % 3\n"


@pytest.mark.parametrize(
    ("formula", "statement", "note"),
    [
        ("1 < 2", "INVARIANT", "F mentions no variable"),
        ("x = 0", "PROPERTY", "PROPERTY F speaks only of initial states"),
        ("[[count |-> x] EXCEPT !.cuont = 7].count < 7", "INVARIANT", '"cuont" is outside'),
        ("[<<x>> EXCEPT ![2] = 7][1] < 7", "INVARIANT", "an EXCEPT changed nothing, because 2"),
        ("x < RandomElement(3..4)", "INVARIANT", "chooses at random"),
    ],
)
def test_a_formula_that_holds_for_a_doubtful_reason_gets_a_note(spec, formula, statement, note):
    report = spec(f"{CYCLE}F == {formula}", f"{statement} F").check()
    assert report.outcome == "holds"
    assert [note in each for each in report.cautions] == [True]


@pytest.mark.parametrize(
    ("choice", "is_open"),
    [
        ("r \\in [n : 1..3] : r.n > x", True),
        ('s \\in {"a", "b"} : x < 3', True),
        ("r \\in [n : 0..3] : r.n = x", False),
        ("n \\in 1..5 : n > x", False),
        ("s \\in {<<x, 1>>, <<x, 1, 2>>} : s[4 - Len(s) * Len(s) + 2] = 1", False),
    ],
)
def test_a_choice_that_tlc_may_make_differently_gets_a_note(spec, choice, is_open):
    report = spec(f"{CYCLE}F == LET c == CHOOSE {choice} IN c = c", "INVARIANT F").check()
    assert report.outcome == "holds"
    assert ["CHOOSE is not unique" in each for each in report.cautions] == [True] * is_open


def test_the_search_for_another_choice_repeats_no_effect(spec, capsys):
    spec(f'{CYCLE}ASSUME "a" = CHOOSE s \\in {{"a", "b"}} : PrintT(s)').check()
    assert capsys.readouterr().out.split() == ["a"]


@pytest.mark.parametrize(
    ("after", "notes"),
    [
        ("fair process Q \\in 2..3 begin B: assert FALSE; end process;", 1),
        ("process (Q = 2) { B: skip }", 1),
        ("The process P ends at once.", 0),
    ],
)
def test_a_process_after_the_end_of_the_algorithm_gets_a_note(spec, after, notes):
    body = f"(* --algorithm A process P = 1 begin A: skip; end process; end algorithm;\n{after} *)"
    cautions = spec(f'{body}\nInv == pc[1] \\in {{"A", "Done"}}', "INVARIANT Inv").check().cautions
    assert ["line 4, is not checked: it stands after" in each for each in cautions] == [
        True
    ] * notes


def test_processes_with_the_same_identifier_get_a_note(spec):
    body = """CONSTANT Id
(* --algorithm A
process P \\in {1} \\cup {2} begin A: skip; end process;
process Q = 3 begin B: skip; end process;
process R = Id begin C: assert self # 2; end process;
end algorithm; *)
Inv == pc[1] # "C"
"""
    assert spec(body, "CONSTANT Id = 4 INVARIANT Inv").check().cautions == []
    assert spec(body, "CONSTANT Id = 2 INVARIANT Inv").check().cautions == [
        "the processes P and R share the identifier 2, so R does not run under it"
    ]


@pytest.mark.slow
def test_what_a_child_process_meets_is_reported(spec):
    body = """VARIABLES a, b, c
Init == a \\in 1..30 /\\ b \\in 1..30 /\\ c \\in 1..30
Next == UNCHANGED <<a, b, c>>
Rare == a' = 29 /\\ b = 17 /\\ c = 23
Slip == a = 28 /\\ b = 17 /\\ c = 23 => [<<a>> EXCEPT ![2] = 0][1] = a
Steps == [][a' # a]_(Slip)"""
    report = spec(body, "_POSSIBLE Rare PROPERTY Steps").check(jobs=2)
    assert report.outcome == "holds"
    assert ["EXCEPT changed nothing" in each for each in report.cautions] == [True]


@pytest.mark.parametrize(
    "formula",
    [
        'pc["p"] # "LABEL"',
        '"LABEL" = pc["p"]',
        'pc["p"] \\in {"Done"} \\cup {"LABEL"}',
        'At("p", "Done") \\/ At("p", "LABEL")',
        '\\E label \\in {"LABEL"} : At("p", label)',
        'pc \\in [{"p"} -> {"LABEL", "Done"}]',
        'pc["p"] = Critical',
    ],
)
def test_a_string_that_is_compared_with_pc_and_is_no_label_gets_a_note(spec, formula):
    def notes(label):
        body = f"""CONSTANT Critical (* --algorithm A {{ process (P = "p") {{ cs: skip }} }} *)
At(p, at) == LET here == pc[p] = at IN here
F == {formula.replace("LABEL", label)}"""
        return spec(body, f'INVARIANT F CONSTANT Critical = "{label}"').check().cautions

    assert notes("cs") == []
    assert notes("CS") == [
        'pc is compared with "CS" (M.tla, line 5), which is no label; is it "cs"?'
    ]
