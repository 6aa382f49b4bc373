"""Tracks the present replicas, for clients that were started when there were others.

A client regularly asks the replicas that it knows.  An answer that f + 1 of them give alike is
right: it names the members, and the address and certificate of each new one.

For each request, another replica sends the whole reply, and the others its digest (section 5.1).  A
client that always waited for one that is dead, or lies, would be slow at one reply of four.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Sequence
from typing import TypeVar

import msgspec

from comitia.bft.messages import Membership, ReplicaInfo, decode_membership
from comitia.kernel import NodeId
from comitia.quorums.byzantine import quorum_size

T = TypeVar("T", bound=Hashable)

SUSPICION_S = 60.0
"""For this long, clients do not wait for a replica that failed to send replies."""


def designated_replier(members: Sequence[NodeId], number: int) -> NodeId:
    """Return which of `members` sends the replies to the request with this number."""
    return members[number % len(members)]


class ReplicaSet:
    """The replicas' answers about the members."""

    def __init__(self, members: Collection[NodeId]) -> None:
        """At its start, a client has these `members`."""
        self.members = tuple(sorted(members))
        self.epoch = 0
        self._answers: dict[NodeId, Membership] = {}
        self._suspected: dict[NodeId, float] = {}  # the ends of their times, the latest last

    @property
    def needed(self) -> int:
        """Return f + 1: among this many replicas, one is correct."""
        return (len(self.members) - 1) // 3 + 1

    @property
    def quorum(self) -> int:
        """Return a size at which any two groups of replicas have a correct one in common."""
        return quorum_size(len(self.members), self.needed - 1)

    def suspect(self, number: int) -> None:
        """The replies to `number` are known, but not from the replica that was to send them.

        Up to f replicas may fail like this.  If there are more, the network or the load is the
        cause.
        """
        who = designated_replier(self.members, number)
        self._suspected.pop(who, None)
        self._suspected[who] = time.monotonic() + SUSPICION_S
        if len(self._suspected) >= self.needed:
            del self._suspected[next(iter(self._suspected))]

    def is_suspected(self, number: int) -> bool:
        """Return whether it is useless to wait for the sender of the replies to `number`."""
        return self._suspected.get(designated_replier(self.members, number), 0) > time.monotonic()

    def on_told(self, src: NodeId, packed: bytes | None) -> tuple[ReplicaInfo, ...] | None:
        """Replica `src` names the members.  Return the new ones if the answer is new, and
        believed.
        """
        try:
            reply = decode_membership(packed or b"")
        except msgspec.MsgspecError:
            return None
        self._answers[src] = reply
        found = self._agreed(
            (each.epoch, tuple(member.id for member in each.members))
            for each in self._answers.values()
        )
        if found is None or found[0] <= self.epoch:
            return None
        epoch, ids = found
        newcomers = []
        for id in ids:
            if id not in self.members:
                member = self._agreed(
                    member
                    for each in self._answers.values()
                    if each.epoch == epoch
                    for member in set(each.members)  # a repeated answer counts once
                    if member.id == id
                )
                if member is None:
                    return None
                newcomers.append(member)
        self.epoch, self.members = epoch, ids
        self._answers.clear()
        return tuple(newcomers)

    def _agreed(self, said: Iterable[T]) -> T | None:
        """Return the answer that enough replicas have given."""
        return next((what for what, times in Counter(said).items() if times >= self.needed), None)
