"""The space that a search explores: states, and the steps between them.

There are two kinds of spaces: a `comitia.kernel.Model`, whose nodes are the classes that serve on a
network (`comitia.check.nodes.world`), and a transition system written as plain Python
(`comitia.check.transition_system`).  Both turn a state into one exact integer, never a lossy
fingerprint, by numbering the distinct values of its parts: two states are equal iff their integers
are.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol

from comitia.kernel.error_origin import USER_ERRORS, locate_error

State = int
"""A packed state.  It has a meaning only for the space that made it."""


class Violation(Exception):
    """A property does not hold; the search found this while making a step, or in a state."""

    def __init__(self, property: str, reason: str = "", action: int | None = None) -> None:
        """`action`: the guilty step of the state being expanded, counted from 0; or the guilty
        initial state.
        """
        super().__init__(property, reason)
        self.property, self.reason, self.action = property, reason, action


class WrongModel(ValueError):
    """A model makes a false claim; its author must correct it before any verdict is possible."""


def evaluate_predicate(name: str, question: Callable[[Any], Any], value: Any) -> bool:
    """Return a model's answer to a question; raise WrongModel when the model fails to give one."""
    try:
        return bool(question(value))
    except USER_ERRORS as error:
        raise WrongModel(f"`{name}` raises {locate_error(error)[1]}") from error


class Space(Protocol):
    """States and steps, as a search sees them."""

    sometimes: Mapping[str, Any]
    """Properties that some reachable state must have, see `holds`."""
    eventually: Mapping[str, Any]
    """Properties that every fair run must reach, see `holds`."""
    leads_to: Mapping[str, tuple[Any, Any]]
    """Pairs of properties: wherever the first is true, every fair run must reach the second."""

    dead_end: State | None
    """The first state of this search in which nothing can happen and which the model does not allow
    as an end; see `search/deadlocks.py`.
    """

    width: int
    """Bytes that hold a state."""

    def warm(self) -> None:
        """Learn in advance all that can be learned: for callers that fork their own searches."""

    def initial(self) -> list[State]:
        """Return the initial states; raise Violation when a property fails in one."""

    def expand(self, state: State) -> list[State]:
        """Return the successors of `state`, including repetitions, always in the same order.

        Raises Violation when one of the steps breaks a property, or when nothing can happen and the
        model forbids runs to end there.
        """

    def inspect(self, state: State) -> None:
        """Check every new state once; raise Violation when it breaks an invariant."""

    def holds(self, property: Any, state: State) -> bool:
        """Return whether `property`, of `sometimes` or `eventually`, is true in `state`."""

    def doubtful(self) -> bool:
        """Return whether an assumption of this search has already turned out wrong."""

    def confirmed(self) -> bool:
        """Return whether all assumptions of a search held.

        If not, the space has learned from it, and the search must be repeated.  In both cases the
        states of that search lose their meaning.
        """

    def richer(self, state: State) -> Sequence[State]:
        """Return states that, if reachable, can do everything `state` can, and more.

        A search that has met one of them has nothing to learn from `state`.  They differ from
        `state` only in its last two bytes, and only those decide which they are.
        """

    def edges(self, state: State) -> list[tuple[object, State | None]]:
        """Return (action, successor) for every step; None when the bound cut the step off.

        Steps with equal actions are the same action for the purpose of fairness.  An action of None
        (a crash, a loss) is exempt from fairness.
        """

    def cautions(self) -> list[str]:
        """Return the reservations that a reader of the verdict should know."""

    def grown(self) -> str:
        """Return which parts have taken the most values, for a search that did not finish."""

    def story(self, path: list[State], violation: Violation, again: int | None = None) -> Any:
        """Return the run through the states of `path`, which starts in an initial state, and the
        step that commits `violation`, if it has an action.

        `again`: the run repeats for ever, from the step that leads to path[again].
        """
