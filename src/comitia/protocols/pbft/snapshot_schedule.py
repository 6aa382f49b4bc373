"""Chooses when to take snapshots, so that replicas of different speeds take the same ones.

The executed batches determine the slots at which a snapshot is due, alike on all replicas; these
slots are called *moments* here.  But a replica writes one snapshot at a time, and a large one may
take longer than the time to the next moment.  If each replica took the next snapshot as soon as it
was free, no two replicas might ever have the same one.  Then no snapshot could be proved by f + 1
signatures, and no log could be compacted.

So each moment has a priority, its *rank*.  Ranks vary like the marks of a ruler: every second one
is higher than its neighbours, every fourth is higher than the three before it, and so on.  A
replica that has time for one snapshot in four, say, takes those that rank higher than the three
before.  Faster replicas take these as well.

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
    """The snapshot schedule of one replica: the recent slots at which a snapshot was due, each with
    a priority (rank), and the share of these snapshots that the replica has time to write.
    """

    passed: tuple[tuple[Slot, int], ...] = ()
    """The slot and the rank of each moment."""
    share: int = 1
    """The host has time for one snapshot in this many moments."""

    def after(self, slot: Slot) -> Moments:
        """Return a new schedule for a replica that continues from the snapshot at `slot`."""
        return Moments(((slot, HIGHEST),), self.share)

    def then(self, before: Slot, slot: Slot) -> Moments:
        """Return a copy that records a snapshot due at `slot`; the previous snapshot was due at
        slot `before`.
        """
        rank = (before ^ slot).bit_length()
        return Moments((*self.passed, (slot, rank))[-REMEMBERED:], self.share)

    def since(self, slot: Slot) -> int:
        """Return how many snapshots have fallen due after `slot`."""
        return sum(later > slot for later, _ in self.passed)

    def is_taken(self, unproved: Slot) -> bool:
        """Should this replica take the snapshot that has just fallen due?

        If `unproved` is not 0, it is the slot of a snapshot that this replica has and others may
        still be writing.  For a while, only a snapshot with a higher priority (rank) may replace
        that one.
        """
        waited = self.since(unproved) if unproved else 0
        among = max(self.share, waited + 1 if waited <= WAIT else 1)
        rank = self.passed[-1][1]
        return all(rank > other for _, other in self.passed[-among:-1])

    def written(self, slot: Slot) -> Moments:
        """Return a copy with `share` adapted to how long the snapshot at `slot` took to write.

        The number of snapshots that fell due meanwhile shows this replica's speed; a quarter is
        added as a margin.
        """
        missed = self.since(slot)
        return Moments(self.passed, missed + missed // 4 + 1)

    def highest(self, after: Slot) -> Slot:
        """Return the slot with the highest priority (rank) among the later slots than `after` at
        which a snapshot was due; 0 if there is no such slot.
        """
        return max(((rank, slot) for slot, rank in self.passed if slot > after), default=(0, 0))[1]
