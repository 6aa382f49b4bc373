"""Dead values: attributes that no step will read again, taken out of the state.

The remains of a role that a node has given up, or a counter that nothing in a model compares, turn
one local state into many.  A model may name such attributes (`Model.dead`), but the search checks
the claim: when a step leads to a node with dead values, the search continues with its twin, which
holds fixed values in their place, and it repeats every step of the twin on the original node.  Both
must say the same and lead to the same twin.

Sound: by induction over the steps, all nodes that one twin represents can take the same steps and
say the same for ever.  Invariants see the twin, so they may not look at dead attributes.  Nor does
the twin show whether steps that change only dead attributes come to an end, see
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
    """Knows which local states each twin represents, and which steps are still to be compared."""

    def __init__(self, crashes: int) -> None:
        """`crashes`: how many a run may have; a dead attribute may count them for ever."""
        self._most, self._crashes = crashes, 0
        # For each twin: the local states it represents, and the fewest crashes after which they
        # became one.
        self._stands_for: dict[int, dict[int, int]] = {}
        self._made: dict[int, list[NodeEvent]] = {}
        self._waiting: list[tuple[int, int, NodeEvent]] = []

    def met(self, local: int, twin: int, crashes: int = 0) -> bool:
        """Let `twin` represent `local`, `crashes` after this moment; return whether that is new."""
        known, crashes = self._stands_for.setdefault(twin, {}), self._crashes + crashes
        if crashes >= known.get(local, self._most + 1):
            return False
        known[local] = crashes
        self._waiting += [(local, twin, event) for event in self._made.get(twin, ())]
        return True

    def pairs(self) -> list[tuple[int, int, int]]:
        """Return the arguments of `met` for all that is known."""
        known = self._stands_for.items()
        return [(local, twin, n) for twin, locals in known for local, n in locals.items()]

    def made(self, twin: int, event: NodeEvent) -> None:
        """Take note that the search has given `event` to `twin`."""
        self._made.setdefault(twin, []).append(event)
        self._waiting += [(local, twin, event) for local in self._stands_for.get(twin, ())]

    def unproven(self) -> Iterator[tuple[int, int, NodeEvent]]:
        """Yield the (local, twin, event) still to be compared; comparing may find more of them."""
        while self._waiting:
            local, twin, event = self._waiting.pop()
            self._crashes = self._stands_for[twin][local] + (event.kind == "crash")
            if self._crashes <= self._most:
                yield local, twin, event
        self._crashes = 0

    def compare(
        self, space: NodeSpace, twin: int, event: NodeEvent, known: StepResult, step: StepResult
    ) -> None:
        """Raise NotDead when the twin's step differs from that of the state it represents."""
        if step._replace(real=known.real) == known or (step.error and known.error):
            return
        dead = sorted(_differences(space, twin, self._stands_for[twin]))
        raise NotDead(f"n{space.id} still reads one of {', '.join(dead)} on {event.kind}")


def _differences(space: NodeSpace, twin: int, others: dict[int, int]) -> set[str]:
    """Return the attributes in which a twin differs from the nodes that it represents."""
    value_ids = [space.locals.values[local].value_id for local in (twin, *others)]
    first, *rest = (attributes_of(space.nodes[value_id]) for value_id in value_ids)
    names: set[str] = {k for other in rest for k in first if first[k] != other.get(k)}
    return names
