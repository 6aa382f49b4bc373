"""The majorities that a stored node needs: its log names the members, which may be changing."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Any, TypeVar

from comitia.kernel import Message, Micros, Node, NodeId, Out, Protocol, Request, Slot
from comitia.protocols.multipaxos import MultiPaxos
from comitia.protocols.viewstamped import ViewstampedReplica
from comitia.quorums import Electorate

N = TypeVar("N", bound=Node)


class NullOut(Out):
    """The `Out` of a node that is only examined: it ignores everything."""

    @property
    def now(self) -> Micros:
        return 1

    def send(self, to: NodeId, message: Message) -> None:
        """Do nothing: there are no peers."""

    def send_snapshot(self, to: NodeId, message: Message) -> None:
        """Do nothing: there are no peers."""

    def install(self, slot: Slot) -> None:
        """Do nothing: there is no machine."""

    def set_timer(self, timer: str, after: tuple[int, int]) -> None:
        """Do nothing: time stands still."""

    def cancel_timer(self, timer: str) -> None:
        """Do nothing: time stands still."""

    def deliver(self, slot: Slot, value: bytes) -> None:
        """Do nothing: there is no machine."""

    def answer(self, request: Request, result: object) -> None:
        """Do nothing: there are no requests."""

    def refuse(self, request: Request, reason: str) -> None:
        """Do nothing: there are no requests."""


def started_copy(node: N) -> N:
    """Return a copy of the stored `node` that has read the members from its log."""
    woken = node.clone()
    woken.on_start(NullOut())
    return woken


def electorates(protocol: Protocol, node: Any) -> tuple[tuple[NodeId, ...], ...]:
    """Return the voters that a node known to be `started_copy` knows; during a change, both groups.

    Every decision needs a majority of each group.
    """
    found = [protocol.view(node).voters]
    if isinstance(node, ViewstampedReplica) and len(node.log):
        found.append(node.log[node.log.last].members)  # the next epoch begins with it
    elif isinstance(node, MultiPaxos):
        found += [configuration.voters for configuration in node.configurations]
    elif isinstance(configuration := getattr(node, "configuration", None), Electorate):
        found.append(configuration.outgoing)
    return tuple(dict.fromkeys(voters for voters in found if voters))


def missing_voters(
    electorates: Iterable[tuple[NodeId, ...]], left: Collection[NodeId]
) -> tuple[NodeId, ...]:
    """Return the voters that each majority lacks when only `left` are there, and no others."""
    present = set(left)
    for voters in electorates:
        lost = [id for id in voters if id not in present]
        wanted = len(voters) // 2 + 1 - (len(voters) - len(lost))
        present.update(lost[: max(0, wanted)])
    return tuple(sorted(present.difference(left)))
