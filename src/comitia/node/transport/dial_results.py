"""The results of dialling each address of a peer, which show an address that is wrong."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from comitia.kernel import NodeId
from comitia.node.transport.handshake import is_misdirected
from comitia.system.addresses import Address


class DialResults:
    """Remembers where each peer was last dialled, and the addresses that did not lead to it."""

    def __init__(self) -> None:
        self._dialled: dict[NodeId, Address] = {}
        self._misdirected: defaultdict[NodeId, dict[Address, str]] = defaultdict(dict)
        """The addresses at which another node has answered, each with its refusal."""
        self._unanswered: dict[NodeId, Address] = {}

    def on_dial(self, peer: NodeId, address: Address) -> None:
        """Note an attempt; the next `on_` calls for `peer` tell its result."""
        self._dialled[peer] = address

    def on_welcome(self, peer: NodeId) -> None:
        """Note that `peer` has answered."""
        self._misdirected[peer].pop(self._dialled[peer], None)

    def on_refused(self, peer: NodeId, reason: str) -> None:
        """Note that some node has answered with a refusal."""
        if is_misdirected(reason, peer):
            self._misdirected[peer][self._dialled[peer]] = reason
        else:
            self.on_welcome(peer)

    def on_no_answer(self, peer: NodeId) -> None:
        """Note that nobody has answered."""
        self._unanswered[peer] = self._dialled[peer]

    def on_inbound(self, peer: NodeId) -> None:
        """Note that `peer` has dialled this node, and may have been down until now."""
        self._unanswered.pop(peer, None)

    def last_dialled(self, peer: NodeId) -> Address:
        """Return the address of the latest attempt, and so of a connection that is open."""
        return self._dialled[peer]

    def wrong_address(
        self, peer: NodeId, addresses: Iterable[Address], is_one_way: bool
    ) -> str | None:
        """Return advice if one of the `addresses` of `peer` seems wrong.

        `is_one_way` says that the peer has a connection to this node, which has none to the peer.
        """
        for address in addresses:
            if (reason := self._misdirected[peer].get(address)) is not None:
                return f"dials {address}, but {reason} in `members` or `advertise`"
        if is_one_way and peer in self._unanswered:
            return (
                f"dials {self._unanswered[peer]} in vain, although n{peer} runs: check that "
                "address in `members` or `advertise`, and the firewalls"
            )
        return None
