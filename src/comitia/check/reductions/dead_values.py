"""Dead-value reduction: resets attributes that no step will read again, to merge states.

Leftovers of an earlier role, or a counter that the model never compares, multiply the local states.
A model may declare such attributes (`Model.dead`), and the search verifies the claim.  When a step
leads to a node with dead values, the search continues with its *twin*, a copy in which they are
reset, and it repeats every step of the twin on the original node.  Both must have the same outputs
and lead to the same twin.

Soundness: by induction over the steps, all nodes that one twin represents have the same steps and
outputs forever.  Invariants see the twin, so they must not read dead attributes.  The twin also
does not show whether steps that change only dead attributes terminate; see
`comitia.check.search.deadlocks`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from comitia.check.state_space import WrongModel
from comitia.kernel.node_attributes import attributes_of

if TYPE_CHECKING:
    from comitia.check.nodes.local_states import NodeEvent, NodeSpace, StepResult


class NotDead(WrongModel):
    """A model declares an attribute dead that a step still reads."""


class DeadValueCheck:
    """Verifies that resetting dead attributes does not change a node's behaviour.

    It tracks the local states that each *twin* (a state with dead attributes reset) represents, and
    the steps that must still be compared between the two.
    """

    def __init__(self, crashes: int) -> None:
        """`crashes` is the maximum number of crashes in a run.

        Without this limit, an attribute that counts restarts would give the check endless states to
        compare.
        """
        self._most, self._crashes = crashes, 0
        # For each twin: the local states that it represents, each with the fewest crashes needed.
        self._stands_for: dict[int, dict[int, int]] = {}
        self._made: dict[int, list[NodeEvent]] = {}
        self._waiting: list[tuple[int, int, NodeEvent]] = []

    def met(self, local: int, twin: int, crashes: int = 0) -> bool:
        """Record that resetting the dead (never read) attributes of the local state `local` gives
        the state `twin`.

        `crashes` is added to the number of crashes in the run being checked.  Return whether the
        pair is new, or was reached with fewer crashes than before.
        """
        known, crashes = self._stands_for.setdefault(twin, {}), self._crashes + crashes
        if crashes >= known.get(local, self._most + 1):
            return False
        known[local] = crashes
        self._waiting += [(local, twin, event) for event in self._made.get(twin, ())]
        return True

    def pairs(self) -> list[tuple[int, int, int]]:
        """Return (original, normalized, crashes) for each local state that the search has
        normalized by resetting its dead attributes.

        `crashes` is the fewest crashes with which a run reaches the original state.
        """
        known = self._stands_for.items()
        return [(local, twin, n) for twin, locals in known for local, n in locals.items()]

    def made(self, twin: int, event: NodeEvent) -> None:
        """Record that the search has executed `event` in the normalized local state `twin`.

        The event is queued to be repeated in each original state that was normalized to `twin`, so
        that the results can be compared.
        """
        self._made.setdefault(twin, []).append(event)
        self._waiting += [(local, twin, event) for local in self._stands_for.get(twin, ())]

    def unproven(self) -> Iterator[tuple[int, int, NodeEvent]]:
        """Yield the pending comparisons, as (original state, normalized state, event).

        The caller must verify that the event has the same result in both local states.  Comparisons
        that are queued meanwhile are yielded too.
        """
        while self._waiting:
            local, twin, event = self._waiting.pop()
            self._crashes = self._stands_for[twin][local] + (event.kind == "crash")
            if self._crashes <= self._most:
                yield local, twin, event
        self._crashes = 0

    def compare(
        self, space: NodeSpace, twin: int, event: NodeEvent, known: StepResult, step: StepResult
    ) -> None:
        """Raise NotDead if the result of `event` depends on an attribute that the model declares
        dead (never read again).

        `step` is the result in the original state.  `known` is the result in `twin`, the same state
        with the dead attributes reset.
        """
        if step._replace(real=known.real) == known or (step.error and known.error):
            return
        dead = sorted(_differences(space, twin, self._stands_for[twin]))
        raise NotDead(f"n{space.id} still reads one of {', '.join(dead)} on {event.kind}")


def _differences(space: NodeSpace, twin: int, others: dict[int, int]) -> set[str]:
    """Return the names of the node attributes whose values differ between the local state `twin`
    and any of the local states `others`.
    """
    value_ids = [space.locals.values[local].value_id for local in (twin, *others)]
    first, *rest = (attributes_of(space.nodes[value_id]) for value_id in value_ids)
    names: set[str] = {k for other in rest for k in first if first[k] != other.get(k)}
    return names
