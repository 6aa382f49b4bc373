"""Warns about vacuous checks: models that can pass while checking less than their author thinks."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations

from comitia.tla.compiled_spec import CompiledSpec, State
from comitia.tla.compiler.analysis import ACTION, FIRST_VARIABLE, IMPURE, STATE, TEMPORAL
from comitia.tla.syntax import tree as s
from comitia.tla.syntax.scopes import Closure, Operator
from comitia.tla.values import ordered, plain, show


def vacuity_warnings(spec: CompiledSpec, first: State) -> Iterator[str]:
    """Yield warnings that the model may check less than intended, such as a constant invariant.

    `first` is one of the initial states of `spec`.
    """
    config = spec.config
    yield from _shared_identifiers(spec, first)
    if not (config.invariants or config.properties or config.possible):
        ends = config.check_deadlock == "FALSE"
        sought = "errors and false assertions" if ends else "deadlocks"
        yield f"no invariant and no property was given: only {sought} were looked for"
    for name in (*config.invariants, *config.properties):
        formula = spec.named(name)
        depends = spec.analysis.dependencies(formula.node, formula.scope)
        if not depends & (STATE | ACTION | TEMPORAL | IMPURE):
            yield f"{name} mentions no variable, so it says nothing about behaviours"
        elif name not in config.invariants and not depends & TEMPORAL:
            yield f"PROPERTY {name} speaks only of initial states: for all, name it in INVARIANT"
    watched = spec.behaviour.steps[0][1]
    depends = spec.analysis.dependencies(watched.node, watched.scope) >> FIRST_VARIABLE
    if free := [name for at, name in enumerate(spec.variables) if not depends >> at & 1]:
        yield (
            f"the subscript of [][Next]_ lacks {', '.join(free)}: the specification allows "
            "any step that changes nothing else, and such steps were not checked"
        )
    if spec.unused:
        yield f"{spec.module.name} has no constant {', '.join(spec.unused)}"


def _shared_identifiers(spec: CompiledSpec, first: State) -> Iterator[str]:
    """Yield a warning if two PlusCal processes have the same identifier.

    Such processes share one entry of the program counter `pc`, so only one of them runs.
    """
    everybody = spec.scope.get("ProcSet")
    if not isinstance(everybody, Operator):
        return
    for module in spec.modules:
        algorithm, rest = module.algorithm, everybody.definition.body
        if not (algorithm and algorithm.processes[1:] and everybody.definition in module.units):
            continue
        parts: list[s.Node] = []
        for _ in algorithm.processes[1:]:  # ProcSet is a union with one set per process
            assert isinstance(rest, s.Apply)
            rest, last = rest.arguments
            parts.insert(0, last)
        assert isinstance(rest, s.Node)
        sets = [plain(spec.predicate(Closure(n, everybody.scope))(first)) for n in (rest, *parts)]
        named = zip(algorithm.processes, sets, strict=True)
        for (one, its), (other, theirs) in combinations(named, 2):
            if shared := its & theirs:
                yield (
                    f"the processes {one} and {other} share the identifier "
                    f"{show(ordered(shared)[0])}, so {other} does not run under it"
                )
