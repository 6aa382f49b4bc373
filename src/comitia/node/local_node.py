"""The narrow view that the parts of a host have of the node that it runs."""

from __future__ import annotations

from typing import Protocol

from comitia import kernel
from comitia.kernel import Node, NodeId, Slot, View


class LocalNode(Protocol):
    """This member's consensus node, for reading only."""

    @property
    def id(self) -> NodeId:
        """The ID of the node."""

    @property
    def node(self) -> Node:
        """The protocol's node.  Only the host may change it."""

    @property
    def protocol(self) -> kernel.Protocol:
        """The consensus protocol."""

    @property
    def view(self) -> View:
        """A protocol-independent summary of the node's state: role, leader, voters and so on."""

    @property
    def applied(self) -> Slot:
        """The last slot included in the application's state."""
