"""Dead-value reduction: resets attributes that no step will read again, to merge states.

Some attributes multiply a node's states without affecting its behaviour, such as a vote count left
over from an earlier election.  A model may declare such attributes dead (`Model.dead`).  After each
step, the search continues with the node's *twin*, a copy in which the dead attributes are reset.
To verify the declaration, it repeats every step of the twin on the original node.  Both must
produce the same outputs and lead to the same next twin.

Soundness: by induction over the steps, all nodes with the same twin have the same steps and outputs
forever.  Invariants see only the twin, so they must not read dead attributes.  A step that changes
only dead attributes is invisible in the twin, even if it can repeat forever;
`comitia.check.search.deadlocks` deals with that.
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
    """Verifies that resetting a node's dead (supposedly never read) attributes does not change
    its behaviour.

    The search replaces each local state by its *twin*, a copy with these attributes reset.  This
    class remembers the original states of each twin, and queues the events whose results must be
    compared between original and twin.
    """

    def __init__(self, crashes: int) -> None:
        """`crashes` is the maximum number of crashes in a run.

        The check follows no run with more crashes.  Otherwise it would never finish for a node that
        counts its restarts, since each crash would give a new state.
        """
        self._most, self._crashes = crashes, 0
        # For each twin: the local states that it represents, each with the fewest crashes needed.
        self._stands_for: dict[int, dict[int, int]] = {}
        self._made: dict[int, list[NodeEvent]] = {}
        self._waiting: list[tuple[int, int, NodeEvent]] = []

    def met(self, local: int, twin: int, crashes: int = 0) -> bool:
        """Record that resetting the dead (never read) attributes of the local state `local` gives
        the state `twin`.

        The pair is stored with the number of crashes that it takes to reach `local`: those of the
        current run plus `crashes`.  Return whether the pair is new, or now takes fewer crashes than
        before.
        """
        known, crashes = self._stands_for.setdefault(twin, {}), self._crashes + crashes
        if crashes >= known.get(local, self._most + 1):
            return False
        known[local] = crashes
        self._waiting += [(local, twin, event) for event in self._made.get(twin, ())]
        return True

    def pairs(self) -> list[tuple[int, int, int]]:
        """Return (original, normalized, crashes) for each local state of a node that the search
        has normalized.

        Normalizing resets the attributes that will never be read again.  `crashes` is the smallest
        number of crashes in any run that reaches the original state.
        """
        known = self._stands_for.items()
        return [(local, twin, n) for twin, locals in known for local, n in locals.items()]

    def made(self, twin: int, event: NodeEvent) -> None:
        """Record that the search has executed `event` in `twin`, a local state whose unused
        attributes (`Model.dead`) were reset.

        This queues the same event for each original state from before the reset, so that the
        results can be compared.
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

        `twin` is a local state of a node with the dead attributes reset, and `known` is the result
        of `event` in it.  `step` is the result of the same event without the reset.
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
