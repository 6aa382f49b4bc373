"""Laggards: members that have fallen behind and are catching up, for which the log is kept.

A member that needs entries older than the log is sent a snapshot, and then the entries after it.
If the log is cut meanwhile, those entries are gone, and the member needs another snapshot.  As long
as clients write, a member slower than the others would receive the whole state again and again.  So
a host consults this class before it takes the next snapshot.
"""

from __future__ import annotations

import math

from comitia.kernel.node import NodeId, Slot

IN_FLIGHT_S = 0.9
"""Entries written within this time may still be on their way to a member."""


class LaggingMembers:
    """The members that knew less than this one when they were last heard."""

    def __init__(self) -> None:
        self._before: dict[NodeId, tuple[Slot, float]] = {}  # how far this member was, and when
        self.behind: set[NodeId] = set()
        """A member that falls silent stays here, since it may be installing a snapshot."""
        self.furthest: Slot = 0
        """The highest slot that a peer has committed: until then, this member lags itself."""

    def heard(self, peer: NodeId, committed: Slot, here: Slot, now_s: float, cut: Slot = 0) -> None:
        """`peer` has committed everything up to `committed`, and this member up to `here`.  This
        member's log starts from the snapshot of slot `cut`.
        """
        self.furthest = max(self.furthest, committed)
        if committed < cut:  # it lags, however well it kept up before it went away
            self._before.pop(peer, None)
        before, since_s = self._before.get(peer, (here, -math.inf))
        if committed < before:
            self.behind.add(peer)
        else:
            self.behind.discard(peer)
        if now_s - since_s >= IN_FLIGHT_S:
            self._before[peer] = here, now_s

    def give_up(self) -> None:
        """The kept log has reached its limit: it is cut, even if a member still needs it."""
        self._before.clear()
        self.behind.clear()
