"""Claims of a specification about whole runs: fairness, `<>`, `~>`, and refinement.

A formula becomes a choice of *tails*: things that happen again and again (`[]<>`), or always from
some moment on (`<>[]`).  A run of finitely many states ends in a cycle, so a claim is false exactly
if there is a cycle, fair as the specification demands, with a tail that contradicts it.  Fairness
itself is of this form: WF_v(A) says that, again and again, <<A>>_v happens or is not enabled.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise

from comitia.kernel.components import components
from comitia.tla import syntax as s
from comitia.tla.errors import SpecError
from comitia.tla.expressions import ACTION, STATE, TEMPORAL
from comitia.tla.packed import Packed, Questions
from comitia.tla.scopes import ByName, Operator, Value
from comitia.tla.spec import Behaviour
from comitia.tla.values import ordered

Test = Callable[[Packed, Packed], bool]
"""Is something true of a step?  What speaks of a state is asked of the step's first."""


@dataclass(frozen=True)
class Tail:
    """`[]<>test` if it happens again and again, else `<>[]test`."""

    again: bool
    test: Test
    name: str

    def negated(self) -> Tail:
        test = self.test
        return Tail(not self.again, lambda a, b: not test(a, b), f"not {self.name}")


@dataclass(frozen=True)
class Due:
    """A promise that `test` will be true: from the start, or from wherever `since` is true."""

    since: Test | None
    test: Test


@dataclass
class Claim:
    """A property of the configuration, taken apart."""

    name: str
    initial: list[Callable[[Packed], bool]] = field(default_factory=list)
    always: list[ByName] = field(default_factory=list)
    steps: list[Test] = field(default_factory=list)
    runs: list[ByName] = field(default_factory=list)


@dataclass(frozen=True)
class Way:
    """One way in which a formula can be false: tails, a first state, a promise never kept."""

    tails: tuple[Tail, ...] = ()
    first: tuple[Test, ...] = ()
    through: tuple[Test, ...] = ()
    """States that the run passes, one after the other."""
    due: Due | None = None


class Claims:
    """The properties of a specification."""

    def __init__(self, questions: Questions) -> None:
        self.asks, self.spec = questions, questions.spec
        spec = self.spec
        self.claims = [self.claim(name) for name in spec.config.properties]
        self.fairness = [tail for formula in spec.behaviour.rest for tail in self.fair(formula)]

    def claim(self, name: str) -> Claim:
        """Sort the parts of a property: the first state, every state, every step, whole runs."""
        claim, parts, spec = Claim(name), Behaviour(), self.spec
        spec.take_apart(spec.named(name), parts)
        claim.initial = [self.asks.holds(formula) for formula in parts.initial]
        claim.steps = [self.asks.allows(spec.stuttering(*step)) for step in parts.steps]
        for formula in parts.rest:
            always = formula.node
            if isinstance(always, s.Apply) and always.name == "[]":
                inside = ByName(always.arguments[0], formula.scope)
                if not self.depends(inside) & (TEMPORAL | ACTION):
                    claim.always.append(inside)
                    continue
            claim.runs.append(formula)
        return claim

    def depends(self, formula: ByName) -> int:
        return self.spec.compiler.traits(formula.node, formula.scope)

    def fair(self, formula: ByName) -> Iterator[tuple[Test, Test]]:
        """Yield pairs (P, Q): a fair run in which P is true again and again has Q again and again.

        For WF_v(A), P is always true, and Q says that <<A>>_v is taken or not enabled.
        """
        formula = self.open(formula)
        node, scope = formula.node, formula.scope
        match node:
            case s.Junction(conjunction=True):
                for item in node.items:
                    yield from self.fair(ByName(item, scope))
            case s.Quantified(universal=True):
                for inner in self.instances(formula):
                    yield from self.fair(inner)
            case s.Subscripted(kind="WF" | "SF"):
                taken, enabled = self.action(node, formula)
                if node.kind == "SF":
                    yield enabled, taken
                else:
                    yield _always, lambda a, b: taken(a, b) or not enabled(a, b)
            case s.Literal(value=True):
                pass
            case _:
                ways = self.false(formula, refute=False)
                tails = [way.tails[0] for way in ways if len(way.tails) == 1 and way.tails[0].again]
                if len(ways) != 1 or len(tails) != 1 or ways[0].due or ways[0].first:
                    raise SpecError("a checker cannot use this as fairness", node.place)
                yield _always, tails[0].test

    def action(self, node: s.Subscripted, formula: ByName) -> tuple[Test, Test]:
        """Return whether <<A>>_v is taken, and whether it is enabled."""
        angle = s.Subscripted(node.place, "<>", node.action, node.subscript)
        can = self.asks.holds(ByName(s.Apply(node.place, "ENABLED", [angle]), formula.scope))
        return self.asks.allows(ByName(angle, formula.scope)), lambda state, _: can(state)

    def open(self, formula: ByName) -> ByName:
        """Follow names to what they stand for."""
        while isinstance(formula.node, s.Apply):
            inner = self.spec.opened(formula.node, formula.scope)
            if inner is None:
                break
            formula = inner
        if isinstance(formula.node, s.Let):
            scope = formula.scope.within({})
            for definition in formula.node.definitions:
                scope.names[definition.name] = Operator(definition, scope)
            return self.open(ByName(formula.node.body, scope))
        return formula

    def instances(self, formula: ByName) -> Iterator[ByName]:
        """Yield the body of a quantifier for each choice of its variables."""
        node = formula.node
        assert isinstance(node, s.Quantified)
        scopes = [formula.scope]
        for bound in node.bounds:
            if bound.over is None:
                raise SpecError("a checker needs a set here: write \\in", node.place)
            if self.depends(ByName(bound.over, formula.scope)) & (STATE | ACTION):
                raise SpecError("around a formula about runs, a set must be constant", node.place)
            for pattern in bound.patterns:
                values = ordered(self.spec.predicate(ByName(bound.over, formula.scope))(()))
                names = (pattern,) if isinstance(pattern, str) else pattern
                scopes = [
                    scope.within(
                        {
                            name: Value(part)
                            for name, part in zip(
                                names, (value,) if isinstance(pattern, str) else value, strict=True
                            )
                        }
                    )
                    for scope in scopes
                    for value in values
                ]
        for scope in scopes:
            yield ByName(node.body, scope)

    def false(self, formula: ByName, refute: bool = True) -> list[Way]:
        """Return the ways in which `formula` is false; without `refute`, in which it is true."""
        formula = self.open(formula)
        node, scope = formula.node, formula.scope
        match node:
            case s.Junction() if self.depends(formula) & TEMPORAL:
                parts = [self.false(ByName(item, scope), refute) for item in node.items]
                return _either(parts) if node.conjunction == refute else _both(parts)
            case s.Quantified() if self.depends(formula) & TEMPORAL:
                parts = [self.false(inner, refute) for inner in self.instances(formula)]
                return _either(parts) if node.universal == refute else _both(parts)
            case s.Apply(name="~"):
                return self.false(ByName(node.arguments[0], scope), not refute)
            case s.Apply(name="=>"):
                one, other = (ByName(argument, scope) for argument in node.arguments)
                ways = [self.false(one, not refute), self.false(other, refute)]
                return _both(ways) if refute else _either(ways)
            case s.If() if not self.depends(ByName(node.test, scope)) & TEMPORAL:
                # (test => then) /\ (~test => other)
                place, no = node.place, s.Apply(node.place, "~", [node.test])
                arms: list[s.Node] = [
                    s.Apply(place, "=>", [node.test, node.then]),
                    s.Apply(place, "=>", [no, node.other]),
                ]
                return self.false(ByName(s.Junction(place, True, arms), scope), refute)
            case s.Subscripted(kind="WF" | "SF"):
                taken, enabled = self.action(node, formula)
                rests = Tail(node.kind == "WF", lambda a, b: not enabled(a, b), "not enabled")
                tails = (Tail(True, taken, "taken"), rests)
                if refute:
                    return [Way(tuple(tail.negated() for tail in tails))]
                return [Way((tail,)) for tail in tails]
            case s.Apply(name="[]" | "<>" | "~>"):
                return self.promised(node, formula, refute)
        if self.depends(formula) & (TEMPORAL | ACTION):
            raise SpecError("a checker cannot judge this formula about runs", node.place)
        test = self.test(formula)
        return [Way(first=(lambda a, b: test(a, b) != refute,))]

    def test(self, formula: ByName) -> Test:
        if self.depends(formula) & ACTION:
            return self.asks.allows(formula)
        holds = self.asks.holds(formula)
        return lambda state, _: holds(state)

    def promised(self, node: s.Apply, formula: ByName, refute: bool) -> list[Way]:
        """`[]<>P`, `<>[]P`, `<>P`, `P ~> Q` and `[](P => <>Q)`."""
        inner = self.open(ByName(node.arguments[0], formula.scope))
        if node.name == "~>":
            return self.leads(inner, ByName(node.arguments[1], formula.scope), refute, node)
        if isinstance(inner.node, s.Apply) and inner.node.name in ("[]", "<>"):
            if inner.node.name == node.name:
                return self.promised(inner.node, inner, refute)
            inside = self.open(ByName(inner.node.arguments[0], inner.scope))
            if not self.depends(inside) & TEMPORAL or isinstance(inside.node, s.Subscripted):
                tail = Tail(node.name == "[]", self.test(inside), "tail")
                return [Way((tail.negated() if refute else tail,))]
        if node.name == "[]" and isinstance(inner.node, s.Apply) and inner.node.name == "=>":
            one, other = (ByName(a, inner.scope) for a in inner.node.arguments)
            other = self.open(other)
            if isinstance(other.node, s.Apply) and other.node.name == "<>":
                later = ByName(other.node.arguments[0], other.scope)
                if not self.depends(later) & TEMPORAL:
                    return self.leads(one, later, refute, node)
            if refute and not self.depends(one) & TEMPORAL:
                ways = self.false(other)
                if not any(way.first or way.due for way in ways):
                    since = self.test(one)
                    return [Way(way.tails, (), (since, *way.through)) for way in ways]
        if not self.depends(inner) & (TEMPORAL | ACTION):
            holds = self.test(inner)
            if node.name == "[]" and refute:
                return [Way(through=(lambda a, b: not holds(a, b),))]
            if node.name == "[]":
                return [Way(due=Due(None, lambda a, b: not holds(a, b)))]
            if refute:
                return [Way(due=Due(None, holds))]
        if node.name == "[]" and isinstance(inner.node, s.Junction) and inner.node.conjunction:
            parts = [
                self.false(ByName(s.Apply(node.place, "[]", [item]), inner.scope), refute)
                for item in inner.node.items
            ]
            return _either(parts) if refute else _both(parts)
        raise SpecError("a checker cannot judge this formula about runs", node.place)

    def leads(self, one: ByName, other: ByName, refute: bool, node: s.Node) -> list[Way]:
        if not refute or (self.depends(one) | self.depends(other)) & (TEMPORAL | ACTION):
            raise SpecError("a checker cannot judge this formula about runs", node.place)
        return [Way(due=Due(self.test(one), self.test(other)))]


def _always(before: Packed, after: Packed) -> bool:
    return True


def _never(before: Packed, after: Packed) -> bool:
    return False


def _any_of(dues: list[Due]) -> Test:
    return lambda before, after: any(due.test(before, after) for due in dues)


def _either(parts: list[list[Way]]) -> list[Way]:
    return [way for part in parts for way in part]


def _both(parts: list[list[Way]]) -> list[Way]:
    found = [Way()]
    for part in parts:
        merged = []
        for one in found:
            for other in part:
                through = one.through + other.through
                dues = [due for due in (one.due, other.due) if due is not None]
                if any(due.since for due in dues) and (through or len(dues) > 1):
                    raise SpecError("a checker cannot judge two promises in one disjunction")
                if one.through and other.through:
                    raise SpecError("a checker cannot judge two promises in one disjunction")
                merged.append(
                    Way(
                        one.tails + other.tails,
                        one.first + other.first,
                        through,
                        Due(None, _any_of(dues)) if len(dues) > 1 else next(iter(dues), None),
                    )
                )
        found = merged
    return found


class Graph:
    """All reachable states and their steps, standing still included."""

    def __init__(self, after: Iterable[tuple[Packed, Iterable[Packed]]]) -> None:
        self.after = {state: [*{state: None, **dict.fromkeys(steps)}] for state, steps in after}

    def fair_cycle(
        self, among: list[Packed], way: tuple[Tail, ...], fairness: list[tuple[Test, Test]]
    ) -> list[Packed] | None:
        """Return a strongly connected set in which a fair run with these tails can stay."""
        always = [tail.test for tail in way if not tail.again]
        again = [tail.test for tail in way if tail.again]

        def steps(inside: set[Packed], state: Packed) -> list[Packed]:
            return [
                t
                for t in self.after[state]
                if t in inside and all(test(state, t) for test in always)
            ]

        waiting = [among]
        while waiting:
            states = waiting.pop()
            for component in components(states, partial(steps, set(states))):
                members = set(component)
                edges = [(a, b) for a in component for b in steps(members, a)]
                if not edges or not all(any(test(*e) for e in edges) for test in again):
                    continue
                for often, must in fairness:
                    if any(must(*edge) for edge in edges):
                        continue
                    guilty = {a for a, b in edges if often(a, b)}
                    if guilty:
                        # Strong fairness: only a smaller cycle, without these states, can be fair.
                        rest = [state for state in component if state not in guilty]
                        if often is not _always and rest:
                            waiting.append(rest)
                        break
                else:
                    return component
        return None

    def loop(
        self, cycle: list[Packed], way: tuple[Tail, ...], fairness: list[tuple[Test, Test]]
    ) -> list[Packed]:
        """Return a way round through the strongly connected set that shows why a run in it is fair
        and has these tails."""
        members, always = set(cycle), [tail.test for tail in way if not tail.again]
        wanted = [tail.test for tail in way if tail.again] + [must for _, must in fairness]

        def steps(state: Packed) -> list[Packed]:
            return [
                t
                for t in self.after[state]
                if t in members and all(test(state, t) for test in always)
            ]

        edges = [(a, b) for a in cycle for b in steps(a)]
        found = [cycle[0]]
        for test in wanted:
            if any(test(*edge) for edge in pairwise(found)):
                continue
            edge = next((edge for edge in edges if test(*edge)), None)
            if edge is not None:
                found += [*_shortest(found[-1], edge[0], steps), edge[1]]
        found += _shortest(found[-1], found[0], steps)
        return found[:-1] or found


def _shortest(one: Packed, other: Packed, steps: Callable[[Packed], list[Packed]]) -> list[Packed]:
    """Return the states after `one` on a shortest way to `other`."""
    parents: dict[Packed, Packed | None] = {one: None}
    level = [one]
    for state in level:  # grows while it is read
        if state == other:
            break
        for after in steps(state):
            if after not in parents:
                parents[after] = state
                level.append(after)
    back, at = [], other
    while (before := parents[at]) is not None:
        back.append(at)
        at = before
    return back[::-1]


@dataclass(frozen=True)
class Counterexample:
    """A fair run that breaks a property."""

    name: str
    path: list[Packed]
    """From wherever the property was still open; it may begin after the initial state."""
    loop: list[Packed]
    """States that follow, round and round; the last leads to the first."""


def refuted(claims: Claims, graph: Graph, first: list[Packed]) -> Counterexample | None:
    """Return a fair run that breaks one of the properties, if there is one."""
    for claim in claims.claims:
        for formula in claim.runs:
            for way in claims.false(formula):
                begin = [state for state in first if all(test(state, state) for test in way.first)]
                stages: list[dict[Packed, Packed | None]] = []
                if way.due is not None and way.due.since is not None:
                    stages.append(unkept(graph, begin, Due(None, _never)))
                    begin = [state for state in stages[-1] if way.due.since(state, state)]
                for test in way.through:
                    stages.append(unkept(graph, begin, way.due or Due(None, _never)))
                    begin = [state for state in stages[-1] if test(state, state)]
                stages.append(unkept(graph, begin, way.due or Due(None, _never)))
                cycle = graph.fair_cycle(list(stages[-1]), way.tails, claims.fairness)
                if cycle is not None:
                    loop = graph.loop(cycle, way.tails, claims.fairness)
                    return Counterexample(claim.name, _way_to(loop[0], stages), loop)
    return None


def _way_to(state: Packed, stages: list[dict[Packed, Packed | None]]) -> list[Packed]:
    """Return the states that lead to `state`, through each of the stages, without itself."""
    back = [state]
    for parents in reversed(stages):
        while (before := parents[back[-1]]) is not None:
            back.append(before)
    return back[:0:-1]


def unkept(graph: Graph, first: list[Packed], due: Due) -> dict[Packed, Packed | None]:
    """Return the states that are reached while the promise is due and not kept, each with the one
    before it."""

    def open_(state: Packed) -> bool:
        return not due.test(state, state)

    found: dict[Packed, Packed | None] = {state: None for state in first if open_(state)}
    level = list(found)
    for state in level:  # grows while it is read
        for after in graph.after[state]:
            if after in graph.after and after not in found and open_(after):
                found[after] = state
                level.append(after)
    return found
