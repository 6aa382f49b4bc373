"""Detects members that were started from disk copies taken at different times from a running
cluster.

A value that a majority has stored is decided, and a later copy may show this, while the earlier
copies of that majority lack the value.  If started from such copies, those members would decide
another value, and the replicas would differ for ever.  Members do remember the lengths of each
other's logs, but save them too rarely to reveal copies that are only seconds apart.  So every
member reports where its log ended when its process started.  If the logs of a majority ended before
a slot that this member's disk shows as decided, then this member's disk is the later copy.  After a
crash there is no such majority: its disks hold every decided value.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from comitia.kernel import NodeId, Slot
from comitia.kernel.admission import Disk
from comitia.node.transport.peer_status import PeerReport


class DiskSkewDetector:
    """Detects that this member's disk was copied later than the disks of its peers.

    It finds the peers that started with a log which ends before the last slot that this member's
    disk shows as decided.
    """

    def __init__(
        self, id: NodeId, decided: Slot, voters: Collection[NodeId], known: Mapping[NodeId, Disk]
    ) -> None:
        """`id` is this member, and `decided` the last slot that its disk shows as decided.

        `known` is what this member had stored about the disk of each peer.
        """
        self._id, self._decided, self._known = id, decided, known
        self._voters = frozenset(voters)
        self._lost: set[NodeId] = set()

    def heard(self, peer: NodeId, report: PeerReport) -> tuple[NodeId, ...]:
        """Check from the status `report` of `peer` whether it started without values that this
        member knows to be decided.

        Return the ids of all such voters once they are so many that the other voters are no
        majority.  Until then, return ().
        """
        said, known = report.introduction, self._known.get(peer)
        if (
            peer in self._voters
            and said is not None
            and report.began is not None
            and report.began < self._decided
            and known is not None
            and known.id == said.disk.id
            and known.life not in (b"", said.disk.life)  # otherwise it may have caught up since
        ):
            self._lost.add(peer)
        others = len(self._voters) - len(self._lost)
        return tuple(sorted(self._lost)) if others <= len(self._voters) // 2 else ()


def skew_advice(id: NodeId, lost: Collection[NodeId]) -> str:
    """Return the error message for members that were started from disk copies of different ages.

    The disk of member `id` holds decided values that the members in `lost` lack.
    """
    names = ", ".join(f"n{other}" for other in lost)
    return (
        f"n{id} knows to be decided what {names} lack: their disks are copies of different "
        "moments; stop all nodes, and make a new cluster of all their data: comitia rescue; or go "
        f"on without what only n{id} has: comitia members replace n{id}"
    )
