"""Invariants: a protocol's safety properties, which the checkers evaluate after every step.

An invariant is an observer class, declared in a protocol's `invariants.py` under the name that the
paper gives it.  Like a node, it holds only immutable values and changes by rebinding attributes.
So the model checker can make it part of a state, and the simulator runs the same class.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, ClassVar, Self

from comitia.kernel.node import Micros, Node, NodeId, Slot
from comitia.kernel.request import Request

Addressed = tuple[NodeId, Any]
"""A message with its sender or receiver, as (node, message)."""
Sent = tuple[Addressed, ...]


class Broken(Exception):
    """Raised by an invariant that is violated; the text says which node did what."""


class Invariant:
    """The base class of safety properties, whose hooks observe a run; override those you need.

    A hook raises `Broken` if the property is violated; by default it does nothing.

    `watch` names the node attributes that the property depends on: `on_step` is then called only
    when a step has assigned a new value to one of them, or the node has restarted.  If `watch` is
    empty, `on_step` is called after every step.
    """

    watch: ClassVar[tuple[str, ...]] = ()

    released: ClassVar[bool] = False
    """Whether `on_step` is called only once the step is durable and its messages leave the node.

    A crash undoes the steps that are not durable; such an invariant never sees them.
    """

    warns: ClassVar[bool] = False
    """Whether the simulator only notes a violation, and continues; it needs `released`."""

    def on_step(self, node: Any, nodes: Mapping[NodeId, Any]) -> None:
        """Called after a step of `node`; `nodes` are all running nodes, including `node`."""

    def on_step_at(self, node: Any, nodes: Mapping[NodeId, Any], now: Micros) -> None:
        """Like `on_step`, for invariants about time: `now` is the time on the node's own clock.

        The simulator calls this after `on_step`; the model checker has no clocks and never calls
        it.
        """

    def on_messages(self, node: NodeId, received: Addressed | None, sent: Sent) -> None:
        """Called with the message that `node` handled in a step, if any, and those that it sent.

        Only the model checker calls this, before `on_step`, and not for a message that changes
        nothing and causes no output.
        """

    def on_request(self, node: NodeId, request: Request) -> None:
        """Called when `node` receives `request`."""

    def on_deliver(self, node: NodeId, slot: Slot, value: bytes) -> None:
        """Called when `node` delivers the decided `value` at `slot`."""

    def on_answer(self, node: NodeId, request: Request, result: object) -> None:
        """Called when `node` answers `request` with `result`."""

    def on_restart(self, node: Node) -> None:
        """Called before `node` restarts, once its stable attributes are restored."""

    def clone(self) -> Self:
        """Return a shallow copy, which suffices because all attributes are immutable."""
        twin = object.__new__(type(self))
        twin.__dict__.update(self.__dict__)
        return twin

    def __deepcopy__(self, memo: object) -> Self:
        """Return a shallow copy, as `clone` does."""
        return self.clone()
