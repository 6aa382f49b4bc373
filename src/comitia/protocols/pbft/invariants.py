"""The guarantees of PBFT for its correct replicas, while at most f of all are faulty."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, ClassVar

from comitia.kernel import Broken, DeliveriesAgree, Invariant, Map, NodeId, ReadsAreCurrent
from comitia.protocols.pbft.messages import Digest, Executed


class ViewsNeverGoBack(Invariant):
    """Section 4.4: a correct replica never returns to a view that it has left.  After losing its
    disk, it enters only views later than its last one.
    """

    watch: ClassVar = ("view", "entered")

    def __init__(self) -> None:
        self.views: Map[NodeId, tuple[int, bool]] = Map()
        self.forgetful: frozenset[NodeId] = frozenset()

    def on_restart(self, node: Any) -> None:
        if node.forgotten and not (node.lifetime and node.entered):
            self.forgetful |= {node.id}
            return  # keep the view recorded before the disk was lost
        # No message revealed the state that the crash lost: messages wait for the disk.
        self.views = self.views.set(node.id, (node.view, node.entered))

    def on_step(self, node: Any, nodes: Mapping[NodeId, Any]) -> None:
        if node.forgotten and not node.entered:
            return  # it takes part in no view
        now, before = (node.view, node.entered), self.views.get(node.id, (0, False))
        if now < before or (now == before and node.id in self.forgetful):
            raise Broken(f"n{node.id} went from view {before} back to {now}")
        self.forgetful -= {node.id}
        self.views = self.views.set(node.id, now)


class OnePreparedAView(Invariant):
    """Section 4.2: correct replicas never prepare two different batches with the same view and
    sequence number.
    """

    watch: ClassVar = ("prepared",)

    def __init__(self) -> None:
        self.digests: Map[tuple[int, int], Digest] = Map()
        self.seen: Map[NodeId, Any] = Map()

    def on_restart(self, node: Any) -> None:
        """When `node` restarts, discard this invariant's records of the prepared batches that the
        crash erased and that no other replica has prepared.
        """
        before = self.seen.get(node.id)
        if before is None or node.forgotten:
            return
        self.seen = self.seen.set(node.id, node.prepared)
        for number, proof in before.items():
            place = proof.pre_prepare.view, number
            held = [prepared.get(number) for prepared in self.seen.values()]
            if place in self.digests and not any(
                other is not None and other.pre_prepare.view == place[0] for other in held
            ):
                self.digests = self.digests.delete(place)

    def on_step(self, node: Any, nodes: Mapping[NodeId, Any]) -> None:
        before = self.seen.get(node.id)
        self.seen = self.seen.set(node.id, node.prepared)
        _, new = (
            node.prepared.difference(before) if before is not None else ((), node.prepared.items())
        )
        for number, proof in new:
            chosen = proof.pre_prepare
            place = chosen.view, number
            known = self.digests.get(place)
            if known is None:
                self.digests = self.digests.set(place, chosen.digest)
            elif known != chosen.digest:
                raise Broken(
                    f"n{node.id} has another batch prepared at {number} of view {chosen.view}"
                )


class ExecutedAgree(DeliveriesAgree):
    """Section 4.5.1, safety: correct replicas execute the same operations in the same order."""

    watch: ClassVar = ("snapshot",)


class StatesAgree(Invariant):
    """Section 4.3: correct replicas have the same state at each sequence number: the same executed
    batches, and the same requests marked as executed.
    """

    watch: ClassVar = ("executed",)

    def __init__(self) -> None:
        self.states: Map[int, Executed] = Map()
        self.reached: Map[NodeId, int] = Map()

    def on_restart(self, node: Any) -> None:
        """When `node` restarts, discard this invariant's records for the sequence numbers that only
        `node` had executed and that the crash erased.  No other replica depends on them.

        The invariant `ExecutedAgree` still checks the operations that `node` delivered before the
        crash.
        """
        before = self.reached.get(node.id, 0)
        self.reached = self.reached.set(node.id, node.executed.sequence)
        for number in range(max(self.reached.values()) + 1, before + 1):
            if number in self.states:
                self.states = self.states.delete(number)

    def on_step(self, node: Any, nodes: Mapping[NodeId, Any]) -> None:
        state = node.executed
        self.reached = self.reached.set(node.id, state.sequence)
        known = self.states.get(state.sequence)
        if known is None:
            self.states = self.states.set(state.sequence, state)
        elif known != state:
            raise Broken(f"n{node.id} has another state than others after {state.sequence}")


INVARIANTS = (
    ViewsNeverGoBack,
    OnePreparedAView,
    ExecutedAgree,
    StatesAgree,
    ReadsAreCurrent,
)
