"""Invariants: what a protocol guarantees, evaluated after every step in every world.

An invariant is an observer, declared in a protocol's `invariants.py` under the paper's name for it.
Like a node it obeys the law of values (attributes are rebound, never changed in place), so the
model checker makes it part of a state, and the simulator runs the same class.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, ClassVar, Self

from comitia.kernel.node import Micros, Node, NodeId, Slot
from comitia.kernel.request import Request

Addressed = tuple[NodeId, Any]
"""A message with the node at its other end."""
Sent = tuple[Addressed, ...]


class Broken(Exception):
    """An invariant does not hold; the text says which node did what."""


class Invariant:
    """An invariant with the memory it needs.  Hooks raise `Broken`; by default they do nothing.

    `watch` names the attributes of a node that can break it: `on_step` is called only when a step
    rebound one of them (or the node restarted).  If it is empty, `on_step` is called after every
    step.
    """

    watch: ClassVar[tuple[str, ...]] = ()

    released: ClassVar[bool] = False
    """Call `on_step` only when the step is on disk and its messages leave the node.

    A crash takes back all steps that are not on disk; such an invariant never sees them.
    """

    def on_step(self, node: Any, nodes: Mapping[NodeId, Any]) -> None:
        """`node` took a step; `nodes` are all nodes that are up, `node` among them."""

    def on_step_at(self, node: Any, nodes: Mapping[NodeId, Any], now: Micros) -> None:
        """The same, for invariants about time: `now` is what the node's own clock shows.

        Runtimes with clocks call this after `on_step`; the model checker has none.
        """

    def on_messages(self, node: NodeId, received: Addressed | None, sent: Sent) -> None:
        """In this step `node` handles the message `received`, if any, and sends those in `sent`.

        Only the model checker calls this, before `on_step`, and not for a message that changes
        nothing and causes no output.
        """

    def on_request(self, node: NodeId, request: Request) -> None:
        """`request` was handed to `node`."""

    def on_deliver(self, node: NodeId, slot: Slot, value: bytes) -> None:
        """`node` delivered `value` at `slot`."""

    def on_answer(self, node: NodeId, request: Request, result: object) -> None:
        """`node` answered `request`."""

    def on_restart(self, node: Node) -> None:
        """`node` is about to start again, with its stable attributes restored."""

    def clone(self) -> Self:
        """Return a copy that shares every value."""
        twin = object.__new__(type(self))
        twin.__dict__.update(self.__dict__)
        return twin

    def __deepcopy__(self, memo: object) -> Self:
        """Values need no copies."""
        return self.clone()
