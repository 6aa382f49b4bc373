"""Checks the invariants of a simulation, each only after the events that can violate it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from operator import attrgetter
from typing import Any

from comitia.kernel import Broken, Invariant, Node, NodeId, Out
from comitia.kernel.error_origin import USER_ERRORS, locate_error

HOOKS = ("on_request", "on_deliver", "on_answer", "on_restart")


class InvariantMonitor:
    """Calls each invariant after the steps that change an attribute that it watches."""

    def __init__(self, invariants: Sequence[Invariant]) -> None:
        self.invariants = tuple(invariant for invariant in invariants if not invariant.released)
        self.durable_invariants = tuple(invariant for invariant in invariants if invariant.released)
        """The invariants that observe a step only once it is durable."""
        self.warnings: dict[str, str] = {}
        """By name: the first violation of each invariant that only warns, in their order."""
        self.is_strict = False
        """Whether a warning ends the run like any other violation."""
        self.current: Invariant | None = None
        """The invariant that was called last, to which an exception is attributed."""
        names = tuple(sorted({name for invariant in self.invariants for name in invariant.watch}))
        self.read_watched: Callable[[Any], tuple[Any, ...]] = attribute_reader(names)
        self.watchers = [
            (sum(1 << names.index(name) for name in invariant.watch), invariant)
            for invariant in self.invariants
            if invariant.watch
        ]
        self.affected_by_mask: dict[int, tuple[list[Invariant], list[Invariant]]] = {}
        """By bit mask of changed attributes: the invariants to call with `on_step` and
        `on_step_at`.
        """
        self.every_step_invariants = [
            invariant for invariant in self.invariants if not invariant.watch
        ]
        self.hooks = {
            hook: [
                (invariant, getattr(invariant, hook))
                for invariant in self.invariants
                if overrides(invariant, hook)
            ]
            for hook in HOOKS
        }

    def check_step(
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
            invariants, timed = self._affected_invariants(watched, before)
            for invariant in invariants:
                self.current = invariant
                invariant.on_step(node, nodes)
            for invariant in timed:
                self.current = invariant
                invariant.on_step_at(node, nodes, out.now)
        for invariant in self.every_step_invariants:
            self.current = invariant
            invariant.on_step(node, nodes)
        return watched

    def _affected_invariants(
        self, watched: tuple[Any, ...], before: tuple[Any, ...] | None
    ) -> tuple[list[Invariant], list[Invariant]]:
        changed_mask = -1  # all bits are set
        if before is not None:
            changed_mask, bit = 0, 1
            for value, old_value in zip(watched, before, strict=True):
                if value is not old_value and value != old_value:
                    changed_mask |= bit
                bit <<= 1
        affected = self.affected_by_mask.get(changed_mask)
        if affected is None:
            watching = [
                invariant for watch_mask, invariant in self.watchers if watch_mask & changed_mask
            ]
            affected = self.affected_by_mask[changed_mask] = (
                [invariant for invariant in watching if overrides(invariant, "on_step")],
                [invariant for invariant in watching if overrides(invariant, "on_step_at")],
            )
        return affected

    def check_durable_step(self, node: Node, nodes: Mapping[NodeId, Node]) -> None:
        """Check the invariants that apply only to durable state.  This is called once the state of
        `node` after a step has been written to disk.
        """
        for invariant in self.durable_invariants:
            self.current = invariant
            try:
                invariant.on_step(node, nodes)
            except USER_ERRORS as error:
                if self.is_strict or not invariant.warns:
                    raise
                text = str(error) if isinstance(error, Broken) else locate_error(error)[1]
                self.warnings.setdefault(type(invariant).__name__, text)

    def restarted(self, with_warnings: bool = False) -> list[Invariant]:
        """Return new instances of the invariants, by default without those that only warn."""
        invariants = (*self.invariants, *self.durable_invariants)
        return [type(each)() for each in invariants if with_warnings or not each.warns]

    def notify(self, hook: str, *arguments: Any) -> None:
        """Call the method named `hook`, with the arguments `arguments`, on every invariant that
        overrides that method.
        """
        for invariant, callback in self.hooks[hook]:
            self.current = invariant
            callback(*arguments)


def overrides(invariant: Invariant, hook: str) -> bool:
    """Return whether the class of `invariant` overrides the method `hook`."""
    return getattr(type(invariant), hook) is not getattr(Invariant, hook)


def attribute_reader(names: tuple[str, ...]) -> Any:
    """Return a function that reads the attributes `names` of a node, always as a tuple."""
    if not names:
        return lambda node: ()
    get = attrgetter(*names)
    return get if len(names) > 1 else lambda node: (get(node),)
