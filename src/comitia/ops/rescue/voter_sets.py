"""Determines the voters of a cluster from a node's stored state, and which lost voters are needed
to form a majority.

During a membership change there are several sets of voters, and a majority of each is needed.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Any, TypeVar

from comitia.kernel import Message, Micros, Node, NodeId, Out, Protocol, Request, Slot
from comitia.protocols.multipaxos import MultiPaxos
from comitia.protocols.viewstamped import ViewstampedReplica
from comitia.quorums import Electorate

N = TypeVar("N", bound=Node)


class NullOut(Out):
    """A sink for a node's outputs that discards all messages, timers and answers; for a node that
    is only inspected.
    """

    @property
    def now(self) -> Micros:
        return 1

    def send(self, to: NodeId, message: Message) -> None:
        """Discard the message: the node is only inspected, and has no peers."""

    def send_snapshot(self, to: NodeId, message: Message) -> None:
        """Discard the message: the node is only inspected, and has no peers."""

    def install(self, slot: Slot) -> None:
        """Ignore the snapshot: the node is only inspected, and has no state machine."""

    def set_timer(self, timer: str, after: tuple[int, int]) -> None:
        """Do nothing: the node is only inspected, so its timers never run."""

    def cancel_timer(self, timer: str) -> None:
        """Do nothing: the node is only inspected, so its timers never run."""

    def deliver(self, slot: Slot, value: bytes) -> None:
        """Discard the decided value: the node is only inspected, and has no state machine."""

    def answer(self, request: Request, result: object) -> None:
        """Discard the answer: the node is only inspected, and has no clients."""

    def refuse(self, request: Request, reason: str) -> None:
        """Discard the refusal: the node is only inspected, and has no clients."""


def started_copy(node: N) -> N:
    """Return a copy of `node` on which `on_start` has run, with all its outputs discarded.

    A node that was loaded from disk knows the cluster's members only after it has started.
    """
    started = node.clone()
    started.on_start(NullOut())
    return started


def electorates(protocol: Protocol, node: Any) -> tuple[tuple[NodeId, ...], ...]:
    """Return the sets of voters of a started `node`: one, or several during a membership change.

    A decision needs a majority of each set.
    """
    found = [protocol.view(node).voters]
    if isinstance(node, ViewstampedReplica) and len(node.log):
        found.append(node.log[node.log.last].members)  # the members of the next epoch
    elif isinstance(node, MultiPaxos):
        found += [configuration.voters for configuration in node.configurations]
    elif isinstance(configuration := getattr(node, "configuration", None), Electorate):
        found.append(configuration.outgoing)
    return tuple(dict.fromkeys(voters for voters in found if voters))


def missing_voters(
    electorates: Iterable[tuple[NodeId, ...]], left: Collection[NodeId]
) -> tuple[NodeId, ...]:
    """Return the ids of just enough lost voters to form a majority together with the surviving
    nodes `left`.

    `electorates` holds one or more sets of voters; a majority is formed in each set.
    """
    present = set(left)
    for voters in electorates:
        lost = [id for id in voters if id not in present]
        wanted = len(voters) // 2 + 1 - (len(voters) - len(lost))
        present.update(lost[: max(0, wanted)])
    return tuple(sorted(present.difference(left)))
