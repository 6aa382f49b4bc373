"""The ends of runs: expected ends and deadlocks.

A model may say which ends it expects (`ends`).  If it does not, an end where one of `sometimes` is
true counts as the goal of the model.  Any other end is a deadlock when other runs can go on for
ever: philosophers who think and eat for ever must not starve, while a counter that counts to three
may stop there.  If no run goes on for ever, the search cannot tell, so the report says that all
runs end, and how to have the ends judged.

A `World` takes three shortcuts that no invariant can notice, but an end can.  Most models never
come near an unexpected end.  For the others, the search is repeated without the shortcut:

- It drops a message that leads beyond the bound, though the run has not ended while that waits.
- It leaves out a step that changes only dead attributes, though such steps may go on for ever.
- It treats a message that is lost or ignored as late, though the receiver may wait for it in vain.

The first two only add ends and shorten runs, so they matter once a run ends unexpectedly.  The last
only hides ends, namely states in which nothing but such messages could still arrive.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Protocol

from comitia.check.state_space import Space, State, Violation, evaluate_predicate

DEADLOCK = "Deadlock"
ALL_END = "every run ends; `ends` of the model could say how it should"

Predicate = Callable[[Any], bool]


class RunProperties(Protocol):
    """The questions about runs that a `Model` and a `System` share."""

    @property
    def sometimes(self) -> Mapping[str, Predicate]: ...
    @property
    def eventually(self) -> Mapping[str, Predicate]: ...
    @property
    def leads_to(self) -> Mapping[str, tuple[Predicate, Predicate]]: ...
    @property
    def ends(self) -> Predicate | None: ...


def has_liveness_properties(what: RunProperties) -> bool:
    """Return whether the model asks about fair runs, and not only about reachable states."""
    return bool(what.eventually or what.leads_to)


def is_expected(what: RunProperties, state: Any) -> bool:
    """Return whether `what` allows a run to end in `state`.  Raises Violation if it does not."""
    if what.ends is None:
        # A run that ends without reaching its goal is found by the search for that goal.
        asked = has_liveness_properties(what) or getattr(what, "breaks", False)
        return bool(asked) or any(
            evaluate_predicate("sometimes", it, state) for it in what.sometimes.values()
        )
    if not evaluate_predicate("ends", what.ends, state):
        raise Violation(DEADLOCK, "nothing can happen any more, and `ends` is false")
    return True


def has_infinite_run(space: Space, budget: int | None) -> bool | None:
    """Return whether some run never ends, or leaves the bound of the model; None if `budget` states
    do not show it.
    """
    open_states: set[State] = set()
    seen: set[State] = set()
    for first in space.initial():
        work: list[tuple[State, Iterator[Any]]] = [(first, iter(()))] if first not in seen else []
        while work:
            state, rest = work[-1]
            if state not in seen:
                if budget is not None and len(seen) >= budget:
                    return None
                seen.add(state)
                open_states.add(state)
                rest = iter([after for _, after in space.edges(state)])
                work[-1] = state, rest
            for after in rest:
                if after is None or after in open_states:
                    return True
                if after not in seen:
                    work.append((after, iter(())))
                    break
            else:
                work.pop()
                open_states.discard(state)
    return False
