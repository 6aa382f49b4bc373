"""The caches of the generated code change no result."""

from comitia.tla.compiler import caches

CONFIG = "INIT Init NEXT Next CHECK_DEADLOCK FALSE"


def test_a_definition_is_computed_once_for_the_values_of_its_variables() -> None:
    asked = []
    cached = caches.definition(lambda state: asked.append(state) or state[1], [0, 1])
    one, other = frozenset([1]), frozenset([2])
    assert [cached(state) for state in [(0, one), (1, one), (1, other)]] == [one, one, other]
    assert asked == [(0, one), (1, other)]


def test_a_definition_follows_values_that_nobody_else_keeps() -> None:
    cached = caches.definition(lambda state: sum(state[0]), [1])
    numbers = range(4 * caches.VALUES)
    assert [cached((frozenset([n]),)) for n in numbers] == list(numbers)


def test_a_definition_follows_every_variable_that_it_reads(spec) -> None:
    body = """VARIABLES x, y, z
Bound == y
Below == {n \\in 0..x : ENABLED (z < 1 /\\ z' = n) \\/ n < Bound}
Init == x = 0 /\\ y = 0 /\\ z = 0
Next == x' \\in 0..2 /\\ y' \\in 0..2 /\\ z' \\in 0..1
Right == Below = {n \\in 0..x : z < 1 \\/ n < y}"""
    report = spec(body, f"{CONFIG} INVARIANT Right").check()
    assert (report.outcome, report.states) == ("holds", 18)


def test_a_primed_definition_need_not_read_a_variable_that_has_no_value_yet(spec) -> None:
    body = """VARIABLES x, y
Small == \\A n \\in {x} : n < 3 \\/ y = 0
Init == x = 0 /\\ y = 0
Next == x < 2 /\\ x' = x + 1 /\\ Small' /\\ y' = y"""
    report = spec(body, CONFIG).check()
    assert (report.outcome, report.states) == ("holds", 3)


def test_records_may_hold_infinite_sets_that_cannot_be_compared(value) -> None:
    assert value("\\A n \\in 0..2 : n \\notin [of |-> Nat \\ {n}].of") is True


def test_a_specification_shows_records_in_its_own_order(value) -> None:
    for fields in ("a |-> 1, b |-> 2", "b |-> 2, a |-> 1"):
        assert value(f"ToString([r |-> [{fields}]])") == f"[r |-> [{fields}]]"
