"""Detects disks that were copied one after another, while the cluster ran, and show different
moments.

A value that a majority has stored is decided, and a later copy may show this, while the earlier
copies of that majority lack the value.  If started from such copies, those members would decide
another value, and the replicas would differ for ever.  The marks that members remember of each
other do not reveal copies that are only seconds apart, because they are only written now and then.
So every member reports where its log ended when its process started.  If a member finds a majority
that had not yet come as far as its own disk shows to be decided, its disk is the later copy.  After
a crash there is no such majority: its disks hold every decided value.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from comitia.kernel import NodeId, Slot
from comitia.kernel.admission import Disk
from comitia.node.transport.peer_status import PeerReport


class DiskSkewDetector:
    """A member's knowledge about the others' disks since its start."""

    def __init__(
        self, id: NodeId, decided: Slot, voters: Collection[NodeId], known: Mapping[NodeId, Disk]
    ) -> None:
        """The disk of member `id` shows that all slots up to `decided` are decided; `known` are the
        others' disks as it knew them.
        """
        self._id, self._decided, self._known = id, decided, known
        self._voters = frozenset(voters)
        self._lost: set[NodeId] = set()

    def heard(self, peer: NodeId, report: PeerReport) -> tuple[NodeId, ...]:
        """`peer` has sent its report; return a majority that lacks decided values, if any."""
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
    """Return the advice for the case that n`id` knows decisions that the majority `lost` lacks."""
    names = ", ".join(f"n{other}" for other in lost)
    return (
        f"n{id} knows to be decided what {names} lack: their disks are copies of different "
        "moments; stop all nodes, and make a new cluster of all their data: comitia rescue; or go "
        f"on without what only n{id} has: comitia members replace n{id}"
    )
