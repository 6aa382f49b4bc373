"""The invariants of a run: each is checked after the events that can break it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from operator import attrgetter
from typing import Any

from comitia.kernel import Invariant, Node, NodeId, Out

HOOKS = ("on_request", "on_deliver", "on_answer", "on_restart")


class InvariantMonitor:
    """Knows which invariant watches which attributes."""

    def __init__(self, promises: Sequence[Invariant]) -> None:
        self.promises = tuple(invariant for invariant in promises if not invariant.released)
        self.late = tuple(invariant for invariant in promises if invariant.released)
        """Invariants that see a step when it is on disk."""
        self.current: Invariant | None = None
        """The invariant checked last: the one to name when it raises."""
        names = tuple(sorted({name for invariant in self.promises for name in invariant.watch}))
        self.read_watched: Callable[[Any], tuple[Any, ...]] = tuple_of(names)
        self.watchers = [
            (sum(1 << names.index(name) for name in invariant.watch), invariant)
            for invariant in self.promises
            if invariant.watch
        ]
        self.concerned: dict[int, tuple[list[Invariant], list[Invariant]]] = {}
        """By the set of watched attributes that changed, as bits: the invariants concerned, and
        those of them that depend on time.
        """
        self.always = [invariant for invariant in self.promises if not invariant.watch]
        self.hooks = {
            hook: [
                (invariant, getattr(invariant, hook))
                for invariant in self.promises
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
        """`node` took a step; check the invariants that it concerns.  `out` has its clock.

        `before` is the return value after the previous step; None after a start.
        """
        watched = self.read_watched(node)
        if watched != before:
            promises, timed = self._concerned(watched, before)
            for invariant in promises:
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
        """A step that led to `node` is on disk; tell the invariants that wait for this."""
        for invariant in self.late:
            self.current = invariant
            invariant.on_step(node, nodes)

    def notify(self, hook: str, *what: Any) -> None:
        """Report another event, which invariants receive through `hook`."""
        for invariant, callback in self.hooks[hook]:
            self.current = invariant
            callback(*what)


def overrides(invariant: Invariant, hook: str) -> bool:
    """Return whether the class of `promise` overrides `hook`."""
    return getattr(type(invariant), hook) is not getattr(Invariant, hook)


def tuple_of(names: tuple[str, ...]) -> Any:
    if not names:
        return lambda node: ()
    get = attrgetter(*names)
    return get if len(names) > 1 else lambda node: (get(node),)
