"""Checks the invariants of a simulation, each only after the events that can violate it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from operator import attrgetter
from typing import Any

from comitia.kernel import Invariant, Node, NodeId, Out

HOOKS = ("on_request", "on_deliver", "on_answer", "on_restart")


class InvariantMonitor:
    """Calls each invariant after the steps that change an attribute that it watches."""

    def __init__(self, invariants: Sequence[Invariant]) -> None:
        self.invariants = tuple(invariant for invariant in invariants if not invariant.released)
        self.late = tuple(invariant for invariant in invariants if invariant.released)
        """The invariants that observe a step only once it is durable."""
        self.current: Invariant | None = None
        """The invariant that was called last, to which an exception is attributed."""
        names = tuple(sorted({name for invariant in self.invariants for name in invariant.watch}))
        self.read_watched: Callable[[Any], tuple[Any, ...]] = tuple_of(names)
        self.watchers = [
            (sum(1 << names.index(name) for name in invariant.watch), invariant)
            for invariant in self.invariants
            if invariant.watch
        ]
        self.concerned: dict[int, tuple[list[Invariant], list[Invariant]]] = {}
        """By bit mask of changed attributes: the invariants to call with `on_step` and
        `on_step_at`.
        """
        self.always = [invariant for invariant in self.invariants if not invariant.watch]
        self.hooks = {
            hook: [
                (invariant, getattr(invariant, hook))
                for invariant in self.invariants
                if overrides(invariant, hook)
            ]
            for hook in HOOKS
        }

    def step(
        self,
        node: Node,
        nodes: Mapping[NodeId, Node],
        before: tuple[Any, ...] | None,
        out: Out,
    ) -> tuple[Any, ...]:
        """After a step of `node`, check the invariants that depend on an attribute that the step
        changed.  Return the current values of all attributes that invariants watch.

        `before` is the result of the previous call for this node, or None if the node has just
        started.  `out` supplies the node's clock.
        """
        watched = self.read_watched(node)
        if watched != before:
            invariants, timed = self._concerned(watched, before)
            for invariant in invariants:
                self.current = invariant
                invariant.on_step(node, nodes)
            for invariant in timed:
                self.current = invariant
                invariant.on_step_at(node, nodes, out.now)
        for invariant in self.always:
            self.current = invariant
            invariant.on_step(node, nodes)
        return watched

    def _concerned(
        self, watched: tuple[Any, ...], before: tuple[Any, ...] | None
    ) -> tuple[list[Invariant], list[Invariant]]:
        changed = -1
        if before is not None:
            changed, bit = 0, 1
            for now, was in zip(watched, before, strict=True):
                if now is not was and now != was:
                    changed |= bit
                bit <<= 1
        concerned = self.concerned.get(changed)
        if concerned is None:
            asked = [invariant for bits, invariant in self.watchers if bits & changed]
            concerned = self.concerned[changed] = (
                [invariant for invariant in asked if overrides(invariant, "on_step")],
                [invariant for invariant in asked if overrides(invariant, "on_step_at")],
            )
        return concerned

    def released(self, node: Node, nodes: Mapping[NodeId, Node]) -> None:
        """Check the invariants that apply only to durable state.  This is called once the state of
        `node` after a step has been written to disk.
        """
        for invariant in self.late:
            self.current = invariant
            invariant.on_step(node, nodes)

    def notify(self, hook: str, *what: Any) -> None:
        """Call the method named `hook`, with the arguments `what`, on every invariant that
        overrides that method.
        """
        for invariant, callback in self.hooks[hook]:
            self.current = invariant
            callback(*what)


def overrides(invariant: Invariant, hook: str) -> bool:
    """Return whether the class of `invariant` overrides the method `hook`."""
    return getattr(type(invariant), hook) is not getattr(Invariant, hook)


def tuple_of(names: tuple[str, ...]) -> Any:
    if not names:
        return lambda node: ()
    get = attrgetter(*names)
    return get if len(names) > 1 else lambda node: (get(node),)
