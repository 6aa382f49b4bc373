"""Liveness checking: finds a fair run that never satisfies an `eventually` or `leads_to` property.

On a finite graph, a run that never satisfies the property either stops in a state without steps, or
stays forever in a strongly connected component.  Weak fairness forbids that an action stays enabled
forever without being taken.  A component therefore contains a fair run if and only if every action
is either disabled somewhere in the component, or taken within it.  A cycle through the whole
component is then the counterexample.  It suffices to check the maximal components among the states
that are reachable without satisfying the property.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from comitia.check.state_space import Space, State
from comitia.kernel.strong_components import components

Edges = list[tuple[object, State | None]]


def find_fair_counterexample(
    space: Space, states: Collection[State], property: Any, since: Any = None
) -> tuple[list[State], int, list[State]] | None:
    """Search for a fair run that violates a liveness property; return None if there is none.

    Without `since`, a run is a violation if `property` never holds in it.  With `since`, it is a
    violation if it reaches a state that satisfies `since`, and `property` holds neither there nor
    later.

    The result is (path, due, loop).  The run follows `path` and then repeats `loop` forever; if
    `loop` is empty, the run ends.  `property` is false from `path[due]` on.  `due` is 0 without
    `since`; otherwise `path[due]` satisfies `since`.

    `states` are all reachable states.  A state with a step that exceeds the model's bound does not
    count as the end of a run.
    """
    parents: dict[State, State | None] = {}
    level: list[State] = []
    for state in space.initial() if since is None else states:
        due = since is None or space.holds(since, state)
        if due and state not in parents and not space.holds(property, state):
            parents[state] = None
            level.append(state)
    escape = _escape(space, states, property, parents, level)
    if escape is None or since is None:
        return escape and (escape[0], 0, escape[1])
    path, loop = escape
    before = _path_to(space, path[0])
    return before + path, len(before), loop


def _escape(
    space: Space,
    states: Collection[State],
    property: Any,
    parents: dict[State, State | None],
    level: list[State],
) -> tuple[list[State], list[State]] | None:
    """Search for a liveness violation: a fair run in which `property` never holds.  The run may
    start in any of the states `level`.

    Return (path, loop), where `loop` repeats forever or is empty if the run ends.  Return None if
    there is no such run.
    """
    for state in level:  # grows while it is read: breadth first
        edges = space.edges(state)
        if all(action is None for action, _ in edges):  # only faults are enabled: the run may end
            return _path(parents, state), []
        for _, after in edges:
            if after is not None and after not in parents and not space.holds(property, after):
                assert after in states
                parents[after] = state
                level.append(after)
    for component in components(level, lambda state: _successors(space, state, parents)):
        if _is_fair(space, component):
            return _path(parents, component[0]), _cycle_through(space, component)
    return None


def _path_to(space: Space, goal: State) -> list[State]:
    """Return the shortest run to `goal`, without `goal` itself."""
    parents: dict[State, State | None] = dict.fromkeys(space.initial())
    level = list(parents)
    for state in level:  # grows while it is read: breadth first
        if state == goal:
            return _path(parents, state)[:-1]
        for _, after in space.edges(state):
            if after is not None and after not in parents:
                parents[after] = state
                level.append(after)
    raise AssertionError("what was seen can be reached")


def _path(parents: dict[State, State | None], state: State | None) -> list[State]:
    back = []
    while state is not None:
        back.append(state)
        state = parents[state]
    return back[::-1]


def _is_fair(space: Space, component: list[State]) -> bool:
    inside = set(component)
    taken: set[object] = set()
    always: set[object] | None = None
    within = False
    for state in component:
        edges = space.edges(state)
        possible = {action for action, _ in edges if action is not None}
        always = possible if always is None else always & possible
        for action, after in edges:
            if after in inside:
                within = True
                taken.add(action)
    assert always is not None
    return within and always <= taken


def _successors(space: Space, state: State, among: Collection[State]) -> list[State]:
    return [after for _, after in space.edges(state) if after is not None and after in among]


def _cycle_through(space: Space, component: list[State]) -> list[State]:
    """Return a cycle that begins in the first state of `component` and visits all its states."""
    inside, missing = set(component), set(component[1:])
    walk, here = [], component[0]
    while missing:
        steps = _shortest(space, here, inside, missing)
        walk += steps
        missing.difference_update(steps)
        here = steps[-1]
    return walk + _shortest(space, here, inside, {component[0]})


def _shortest(space: Space, start: State, inside: set[State], goals: set[State]) -> list[State]:
    """Return the shortest walk, of at least one step, from `start` to one of `goals`."""
    parents: dict[State, State | None] = {}
    level = [start]
    for state in level:  # grows while it is read: breadth first
        for after in _successors(space, state, inside):
            if after not in parents:
                # The start may be a goal too; it gets no predecessor, or the walk would be empty.
                parents[after] = None if state == start else state
                if after in goals:
                    return _path(parents, after)
                level.append(after)
    raise AssertionError("a strongly connected set is connected")
