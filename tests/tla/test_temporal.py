"""Checking arbitrary temporal formulas agrees with their definition on every short lasso."""

from itertools import pairwise, product
from random import Random

import pytest

from comitia.check import Limits
from comitia.tla.checking import tableau as t
from comitia.tla.checking.lassos import lasso, stuttering

STATES = range(3)
LONGEST = 5


def random_formula(dice, depth, steps):
    """Return a formula as a tuple: its operator, and its operands."""
    some = frozenset(step for step in steps if dice.random() < 0.5)
    if not depth or dice.random() < 0.15:
        kind = dice.choice(["in"] * 5 + ["[][]", "<><<>>", "WF", "SF"])
        return kind, frozenset(dice.sample(STATES, dice.randint(1, 2))) if kind == "in" else some
    kind = dice.choice(["~", "[]", "<>", "[]", "<>", "/\\", "\\/", "=>", "~>", "<=>"])
    count = 1 if kind in ("~", "[]", "<>") else 2
    return kind, *(random_formula(dice, depth - 1, steps) for _ in range(count))


def random_case(dice):
    steps = [(a, b) for a, b in product(STATES, STATES) if a != b and dice.random() < 0.6]
    return steps, random_formula(dice, dice.randint(1, 4), steps)


def truth(formula, run, again):
    """Return for each place of a lasso whether `formula` is true from there on, by definition."""
    kind, *parts = formula
    places, steps = range(len(run)), list(pairwise([*run, run[again]]))
    later = [range(min(at, again), len(run)) for at in places]
    match kind:
        case "in":
            return [state in parts[0] for state in run]
        case "[][]":
            return [all(steps[i] in parts[0] or len({*steps[i]}) == 1 for i in r) for r in later]
        case "<><<>>":
            return [any(steps[i] in parts[0] for i in rest) for rest in later]
        case "WF" | "SF":
            enabled = [any(state == a for a, _ in parts[0]) for state in run[again:]]
            due = all(enabled) if kind == "WF" else any(enabled)
            return [not due or any(step in parts[0] for step in steps[again:])] * len(run)
    one, other = truth(parts[0], run, again), truth(parts[-1], run, again) if parts[1:] else None
    rule = {
        "~": lambda at: not one[at],
        "[]": lambda at: all(one[i] for i in later[at]),
        "<>": lambda at: any(one[i] for i in later[at]),
        "/\\": lambda at: one[at] and other[at],
        "\\/": lambda at: one[at] or other[at],
        "=>": lambda at: not one[at] or other[at],
        "<=>": lambda at: one[at] == other[at],
        "~>": lambda at: all(any(other[j] for j in later[i]) for i in later[at] if one[i]),
    }
    return list(map(rule[kind], places))


def lassos(steps):
    """Yield the runs from state 0 that change something in each step, or stay for ever."""
    runs = [[0]]
    for run in runs:
        yield run, len(run) - 1
        yield from ((run, at) for at, state in enumerate(run) if (run[-1], state) in steps)
        runs += [[*run, b] for a, b in steps if a == run[-1] and len(run) < LONGEST]


def compare(formula, steps, found):
    """`found` must be a run of which `formula` is true, or None if there is none."""
    if found is None:
        assert not any(truth(formula, *each)[0] for each in lassos(steps)), (formula, steps)
        return
    run, again = found
    taken = list(pairwise([*run, run[again]][: None if run[again + 1 :] else -1]))
    assert (run[0], set(taken) - set(steps)) == (0, set())
    assert truth(formula, run, again)[0], (formula, steps, found)


def built(formula):
    kind, *parts = formula
    if kind == "in":
        return t.Atom(lambda state, _: state in parts[0], of_step=False)
    if isinstance(parts[0], frozenset):
        taken = t.Atom(lambda *step: step in parts[0], of_step=True)
        still = t.Atom(lambda state, after: state == after, of_step=True)
        enabled = t.Atom(lambda state, _: any(state == a for a, _ in parts[0]), of_step=False)
        return {
            "[][]": t.always(t.either([taken, still])),
            "<><<>>": t.eventually(taken),
            "WF": t.fair(t.TRUE, t.either([taken, t.negated(enabled)])),
            "SF": t.fair(enabled, taken),
        }[kind]
    a, b = built(parts[0]), built(parts[1]) if parts[1:] else None
    return {
        "~": lambda: t.negated(a),
        "[]": lambda: t.always(a),
        "<>": lambda: t.eventually(a),
        "/\\": lambda: t.both([a, b]),
        "\\/": lambda: t.either([a, b]),
        "=>": lambda: t.either([t.negated(a), b]),
        "<=>": lambda: t.either([t.both([a, b]), t.negated(t.either([a, b]))]),
        "~>": lambda: t.always(t.either([t.negated(a), t.eventually(b)])),
    }[kind]()


def written(formula):
    kind, *parts = formula
    if kind == "in":
        return f"(x \\in {set(parts[0])})"
    if isinstance(parts[0], frozenset):
        action = " \\/ ".join(["FALSE", *(f"Go({a}, {b})" for a, b in sorted(parts[0]))])
        forms = {"[][]": "([][{}]_x)", "<><<>>": "(<><<{}>>_x)", "WF": "WF_x({})", "SF": "SF_x({})"}
        return forms[kind].format(action)
    texts = list(map(written, parts))
    return f"({texts[0]} {kind} {texts[1]})" if texts[1:] else f"({kind}{texts[0]})"


@pytest.mark.parametrize("count", [80, pytest.param(2500, marks=pytest.mark.slow)])
def test_the_tableau_finds_a_run_exactly_if_the_formula_has_one(count):
    dice, answers = Random(count), []
    for _ in range(count):
        steps, formula = random_case(dice)
        graph = stuttering((state, [b for a, b in steps if a == state]) for state in STATES)
        for asked in (formula, ("~", formula)):
            found = lasso(built(asked), graph, [0])
            compare(asked, steps, found and ([*found.path, *found.loop], len(found.path)))
            answers.append(found is None)
    assert 0.1 < sum(answers) / len(answers) < 0.9


@pytest.mark.heavy
@pytest.mark.parametrize("count", [12, pytest.param(200, marks=pytest.mark.slow)])
def test_any_formula_may_be_a_property_or_the_fairness_of_a_specification(spec, count):
    dice = Random(count)
    for _ in range(count):
        steps, claim = random_case(dice)
        fairness = "\\/", random_formula(dice, 2, steps), ("WF", frozenset(steps))
        claim = "\\/", claim, ("<><<>>", frozenset())  # a part of a run never refutes this shape
        body = f"""VARIABLE x
Go(a, b) == x = a /\\ x' = b
Spec == x = 0 /\\ {written(("[][]", frozenset(steps)))} /\\ {written(fairness)}
P == {written(claim)}"""
        report = spec(body, "SPECIFICATION Spec PROPERTY P CHECK_DEADLOCK FALSE").check()
        run = report.counterexample and (
            [state["x"] for _, state in report.counterexample],
            report.counterexample.again,
        )
        compare(("/\\", fairness, ("~", claim)), steps, run)


RING = """VARIABLE x
Step(i) == x = i /\\ x' = (i + 1) % 30
Next == \\E i \\in 0..29 : Step(i)
Safe == LET v == <<x>> IN x = 0 /\\ [][Next]_v
Hand(A) == <>[]~ENABLED <<A>>_x \\/ []<><<A>>_x
Implies(F, G) == F => G
"""


@pytest.mark.parametrize(
    ("fairness", "claim", "outcome"),
    [
        ("\\A i \\in 0..29 : Hand(Step(i))", "[]<>(x = 7)", "holds"),
        ("\\A i \\in 0..29 : x # i => WF_x(Step(i))", "<>(x = 7)", "broken"),
        ("\\A i \\in 0..29 : i # 9 => SF_x(Step(i))", "[]<>(x = 9)", "holds"),
        ("\\A i \\in 0..29 : x = i ~> x # i", "[]<>(x = 7)", "holds"),
        ("TRUE", "\\A i \\in 0..29 : [][x = i => x' > i]_x", "broken"),
        ("TRUE", "Implies(<>(x = 2), <>(x = 1))", "holds"),
        ("TRUE", "\\E <<i, j>> \\in {<<1, 2>>} : <>(x = i) <=> <>(x = j)", "broken"),
        ("WF_x(Next)", "\\A i \\in 0..1 : i > 0 => <>(x = 1 \\div i)", "holds"),
        ("WF_x(Next)", "CASE x = 1 -> [](x = 1) [] OTHER -> x = 1 ~> [](x < 30)", "holds"),
    ],
)
def test_conditions_quantifiers_and_operators_may_stand_around_temporal_formulas(
    spec, fairness, claim, outcome
):
    body = f"{RING}Spec == Safe /\\ ({fairness})\nP == {claim}"
    assert spec(body, "SPECIFICATION Spec PROPERTY P").check().outcome == outcome


def test_fairness_is_not_read_where_only_invariants_are_checked(spec):
    body = RING + "Spec == Safe /\\ (Safe -+-> Safe)\nInv == x < 30"
    assert spec(body, "SPECIFICATION Spec INVARIANT Inv").check().outcome == "holds"


def test_a_note_says_when_a_constraint_leaves_no_fair_run(spec):
    body = RING + "Spec == Safe /\\ WF_x(Next)\nP == <>(x < 0)\nLow == x < 5"
    report = spec(body, "SPECIFICATION Spec PROPERTY P CONSTRAINT Low").check()
    assert report.outcome == "holds"
    assert "no fair behaviour stays within the constraints" in report.cautions[0]


def test_initial_states_may_look_alike_in_a_view(spec):
    body = """VARIABLES x, h
Spec == x = 0 /\\ h \\in 0..1 /\\ [][x' = 1 - x /\\ h' = h + 1]_<<x, h>> /\\ []<><<TRUE>>_x
View == x
Often == []<>(x = 0)
Stays == <>[](x = 0)"""
    assert spec(body, "SPECIFICATION Spec VIEW View PROPERTY Often").check().outcome == "holds"
    assert (
        len(spec(body, "SPECIFICATION Spec VIEW View PROPERTY Stays").check().counterexample) == 2
    )


def test_random_runs_judge_temporal_properties_and_repeat_with_their_seed(spec):
    body = RING + "Spec == Safe /\\ WF_x(Next)\nOften == []<>(x = 7)\nStays == <>[](x # 7)"
    limits = Limits(states=300)
    assert spec(body, "SPECIFICATION Spec PROPERTY Often").simulate(limits).outcome == "cut"
    report = spec(body, "SPECIFICATION Spec PROPERTY Stays").simulate(limits)
    assert (report.property, len(report.counterexample), report.counterexample.again) == (
        "Stays",
        30,
        0,
    )
    dice = spec(
        "VARIABLE x\nInit == x = 0\nNext == x' = RandomElement(0..99)\nInv == x # 7",
        "INVARIANT Inv",
    )
    runs = [dice.simulate(Limits(states=9000), seed=seed).counterexample for seed in (1, 2, 1)]
    assert runs[0] == runs[2] != runs[1]
    assert [run[-1][1] for run in runs] == [{"x": 7}] * 3


def test_the_steps_of_a_loop_are_those_that_a_constraint_on_the_level_has_allowed(spec):
    body = """VARIABLE x
Next == x' = 1 - x \\/ x' = x + 2
Spec == x = 0 /\\ [][Next]_x /\\ WF_x(Next)
Short == x >= 0 /\\ TLCGet("level") < 4
P == <>[](x > 1)"""
    assert spec(body, "SPECIFICATION Spec CONSTRAINT Short PROPERTY P").check().property == "P"
