"""Chooses when to take snapshots, so that hosts of different speeds take the same ones.

The executed batches give all replicas the same *moments* at which a snapshot is due.  But a host
writes one snapshot at a time, and a large one may take longer than the time to the next moment.  If
each host took the next snapshot as soon as it was free, no two hosts might ever have the same one.
Then none could be proved, and no log could be compacted.

So moments have ranks, like the marks of a ruler: every second one is higher than its neighbours,
every fourth is higher than the three before it, and so on.  A host that has time for one in four,
say, takes those that are higher than the three before.  Faster hosts take these as well.

The slots determine the rank: it is the highest power of two that has a multiple between the
previous moment and this one.
"""

from __future__ import annotations

from comitia.kernel import Record, Slot

HIGHEST = 64
"""The rank of the moment from which a replica starts: all later ones are lower."""
REMEMBERED = 256
WAIT = 32
"""The most moments for which a host waits until others have written the snapshot that it has."""


class Moments(Record):
    """The recent moments at which a snapshot was due, and how many this host has time for."""

    passed: tuple[tuple[Slot, int], ...] = ()
    """The slot and the rank of each moment."""
    share: int = 1
    """The host has time for one snapshot in this many moments."""

    def after(self, slot: Slot) -> Moments:
        """Return the moments of a replica that continues from the snapshot of `slot`."""
        return Moments(((slot, HIGHEST),), self.share)

    def then(self, before: Slot, slot: Slot) -> Moments:
        """Return a copy with a new moment at `slot`; the previous moment was at `before`."""
        rank = (before ^ slot).bit_length()
        return Moments((*self.passed, (slot, rank))[-REMEMBERED:], self.share)

    def since(self, slot: Slot) -> int:
        """Return how many moments have passed after the one of `slot`."""
        return sum(later > slot for later, _ in self.passed)

    def is_taken(self, unproved: Slot) -> bool:
        """Does the host take a snapshot at the last moment?

        If `unproved` is not 0, the host has that snapshot and others may still be writing theirs:
        for a while only a higher moment may replace it.
        """
        waited = self.since(unproved) if unproved else 0
        among = max(self.share, waited + 1 if waited <= WAIT else 1)
        rank = self.passed[-1][1]
        return all(rank > other for _, other in self.passed[-among:-1])

    def written(self, slot: Slot) -> Moments:
        """Return a copy with `share` adapted to how long the snapshot of `slot` took to write.

        The moments missed meanwhile show the host's speed; a quarter is added as a margin.
        """
        missed = self.since(slot)
        return Moments(self.passed, missed + missed // 4 + 1)

    def highest(self, after: Slot) -> Slot:
        """Return the slot of the highest moment after `after`; 0 if there is none."""
        return max(((rank, slot) for slot, rank in self.passed if slot > after), default=(0, 0))[1]
