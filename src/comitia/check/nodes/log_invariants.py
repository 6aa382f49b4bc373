"""Rules for every replicated log, whoever wrote its model; the simulator's ledger has the same
rules.

If the author of a model forgets to ask for agreement, the report must not say that everything
holds.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from comitia.kernel import (
    Broken,
    DeliveriesAgree,
    Invariant,
    Map,
    NodeId,
    Propose,
    Read,
    ReadsAreCurrent,
    Slot,
)
from comitia.kernel.model import Script


class LogInvariant(Invariant):
    """Remembers values that clients have proposed."""

    def rename(self, new: Mapping[bytes, bytes]) -> None:
        """Exchange some nodes, and with them the values that only their clients propose."""
        raise NotImplementedError


class Agreement(LogInvariant):
    """No two nodes deliver different values at one slot, in any lifetime."""

    def __init__(self) -> None:
        self.values: Map[Slot, bytes] = Map()

    def on_deliver(self, node: NodeId, slot: Slot, value: bytes) -> None:
        known = self.values.get(slot)
        if known is None:
            self.values = self.values.set(slot, value)
        elif known != value:
            raise Broken(f"n{node} delivers {value!r} at slot {slot}, others {known!r}")

    def rename(self, new: Mapping[bytes, bytes]) -> None:
        self.values = Map({slot: new.get(value, value) for slot, value in self.values.items()})


class Refusal(LogInvariant):
    """A value is decided no more often than it was asked for: once, since no script repeats it.

    The rule does not cover other values: the nodes of a model may propose some of their own.
    """

    def __init__(self, proposed: frozenset[bytes]) -> None:
        self.proposed = proposed
        self.slots: frozenset[tuple[bytes, Slot]] = frozenset()  # values may have no order

    def on_deliver(self, node: NodeId, slot: Slot, value: bytes) -> None:
        if value not in self.proposed:
            return
        known = next((at for decided, at in self.slots if decided == value), None)
        if known is None:
            self.slots |= {(value, slot)}
        elif known != slot:
            raise Broken(
                f"n{node} delivers {value!r} at slot {slot}; it was asked for once, "
                f"and is at slot {known} already"
            )

    def rename(self, new: Mapping[bytes, bytes]) -> None:
        self.slots = frozenset((new.get(value, value), slot) for value, slot in self.slots)


def missing_log_invariants(
    promises: Sequence[Invariant], clients: Sequence[Script]
) -> list[Invariant]:
    """Return the parts of this contract that `promises` leave out."""
    asked = [request for script in clients for _, request in script]
    proposed = frozenset(request.value for request in asked if isinstance(request, Propose))
    more: list[Invariant] = []
    if not any(isinstance(invariant, DeliveriesAgree) for invariant in promises):
        more.append(Agreement())
    if proposed:
        more.append(Refusal(proposed))
    reads = any(isinstance(request, Read) for request in asked)
    if reads and not any(isinstance(invariant, ReadsAreCurrent) for invariant in promises):
        more.append(ReadsAreCurrent())
    return more
