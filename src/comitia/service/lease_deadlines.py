"""The deadlines of leases, on a clock that runs only while their owners could renew them.

An outage of the cluster must not expire the leases of its clients.  Three rules follow from that:

1. The clock stops while the member knows no leader, cannot write, or is paused.
2. After such a gap, or a change of leader, clients need time to come back: they must reconnect, and
   their backoff has grown.  So every lease gets a grace period, which grows with the gap, up to the
   lease's whole time to live.
3. All grace periods together extend one renewal by at most one time to live.  So frequent elections
   cannot keep the lease of a dead client alive for ever.

Each rule only makes a lease live longer, which is always safe.
"""

from __future__ import annotations

from collections.abc import Iterable
from heapq import heapify, heappop, heappush, heapreplace
from itertools import islice
from math import inf

SPARE, MOST_SPARE_MS = 8, 3000
"""The margin of a lease is its time to live divided by `SPARE`, up to this cap: see `spare_ms`."""
RETRY_MS = 1000
"""If the command that expires a lease is not decided, it is proposed again within this time."""
PAUSE_MS = 1000
"""A member that made no check for this long was paused, and may have missed renewals."""
GRACE_MS, GRACE_PER_GAP = 3000, 2
"""The grace period is `GRACE_MS` plus twice the gap, because clients double their backoff."""
GRACE = b"\0"
"""The pseudo-name under which a member reports the rest of its grace period to another."""

RemainingTime = tuple[bytes, int, int]
"""A lease's name, its renewal number, and the milliseconds until it expires without grace."""
KnownLeases = dict[bytes, tuple[int, int, int]]
"""A copy of the table of leases: see `LeaseDeadlines.known`."""


def spare_ms(ttl_ms: int) -> int:
    """Return the safety margin by which a lease outlives its time to live.

    The owner measures the time to live from just before it sent the renewal.  So with the margin,
    the owner regards its lease as expired before any other client can take over.
    """
    return min(ttl_ms // SPARE, MOST_SPARE_MS)


class LeaseDeadlines:
    """Tracks when each lease expires, as measured by one member."""

    def __init__(self, now_ms: int) -> None:
        self._last_ms, self._running_ms = now_ms, 0
        self._leases: dict[bytes, tuple[int, int, int]] = {}  # renewal, time to live, deadline
        self._order: list[tuple[int, bytes]] = []  # a heap of deadlines, some of them outdated
        self._gap_ms = 0  # the length of the current gap
        self._resumed_ms = self._grace_ms = 0  # start and end of the last grace period
        self.upgrading = False
        """Whether older members may be serving; their clients rely on a margin without a cap."""

    def __len__(self) -> int:
        return len(self._leases)

    def renew(
        self, leases: Iterable[tuple[bytes, int, int]], now_ms: int, served: bool = True
    ) -> None:
        """Advance the countdown of every lease to `now_ms`, and then restart the countdown of each
        lease in `leases`.  These have just been renewed; each is a tuple (name, renewal number,
        time to live).

        `served` says whether the cluster was available for renewals during all the time since the
        last call.  If it was not, that time does not count against any lease, and a grace period
        begins.
        """
        passed_ms, self._last_ms = now_ms - self._last_ms, now_ms
        if not self._leases:
            self._gap_ms = 0  # a member without leases makes no checks, and so knows of no gap
        elif served and passed_ms <= PAUSE_MS:
            self._running_ms += passed_ms
            self._gap_ms = 0
        else:
            self._gap_ms += passed_ms
            self._grant(GRACE_MS + GRACE_PER_GAP * self._gap_ms)
        for name, renewal, ttl_ms in leases:
            known, end_ms = self._leases.get(name), self._end(ttl_ms)
            if known is None or end_ms < known[2]:  # a renewal may shorten the time to live
                heappush(self._order, (end_ms, name))
            self._leases[name] = renewal, ttl_ms, end_ms

    def restart(self, name: bytes) -> None:
        """Give a lease its whole time to live again."""
        renewal, ttl_ms, _ = self._leases[name]
        self._leases[name] = renewal, ttl_ms, self._end(ttl_ms)

    def disturbed(self) -> None:
        """Give all leases a short grace period, because a disruption such as a change of leader may
        have made some renewals fail.  Their countdown keeps running; only an outage stops it.
        """
        self._grant(GRACE_MS)

    def _grant(self, grace_ms: int) -> None:
        self._resumed_ms = self._running_ms
        self._grace_ms = max(self._grace_ms, self._running_ms + grace_ms)

    def _spare_ms(self, ttl_ms: int) -> int:
        return ttl_ms // SPARE if self.upgrading else spare_ms(ttl_ms)

    def _end(self, ttl_ms: int) -> int:
        return self._running_ms + ttl_ms + self._spare_ms(ttl_ms)

    def _due(self, name: bytes) -> int:
        """Return the deadline of a lease, including the grace period."""
        _, ttl_ms, end_ms = self._leases[name]
        if end_ms >= self._grace_ms:
            return end_ms
        whole_ms = self._resumed_ms + ttl_ms + self._spare_ms(ttl_ms)
        return max(end_ms, min(self._grace_ms, whole_ms, end_ms + ttl_ms))

    def over(self, most: float = inf) -> list[tuple[bytes, int]]:
        """Return (name, renewal number) for up to `most` expired leases, the earliest first.

        An expired lease is returned again at short intervals until `forget` is called for it.  This
        lets the caller retry if its command to expire the lease was lost.
        """
        found: list[tuple[bytes, int]] = []
        while self._order and self._order[0][0] < self._running_ms and len(found) < most:
            _, name = heappop(self._order)
            if name not in self._leases:
                continue
            renewal, ttl_ms, _ = self._leases[name]
            if (end_ms := self._due(name)) < self._running_ms:
                found.append((name, renewal))
                end_ms = self._running_ms + min(ttl_ms, RETRY_MS)
            heappush(self._order, (end_ms, name))
        return found

    def rest_ms(self, most_ms: int) -> int:
        """Return the milliseconds until the next lease expires, but at most `most_ms`."""
        order, until_ms = self._order, self._running_ms + most_ms
        while order and order[0][0] < until_ms:
            noted_ms, name = order[0]
            if name not in self._leases:
                heappop(order)
            elif (end_ms := self._due(name)) > noted_ms:
                heapreplace(order, (end_ms, name))
            else:
                return noted_ms + 1 - self._running_ms
        return most_ms

    def left_ms(self, name: bytes) -> int | None:
        """Return the remaining time to live of a lease; None if there is no such lease."""
        if name not in self._leases:
            return None
        ttl_ms = self._leases[name][1]
        return min(max(0, self._due(name) - self._spare_ms(ttl_ms) - self._running_ms), ttl_ms)

    def forget(self, name: bytes) -> None:
        """Remove a lease that has ended."""
        self._leases.pop(name, None)
        if len(self._order) > 2 * len(self._leases) + 100:
            self._order = [(end_ms, each) for each, (_, _, end_ms) in self._leases.items()]
            heapify(self._order)

    def in_turn(self, count: int) -> list[tuple[bytes, int]]:
        """Return (name, renewal number) for `count` leases.  Successive calls cycle through all
        leases, in round-robin order.
        """
        found = [*islice(self._leases.items(), count)]
        for name, _ in found:
            self._leases[name] = self._leases.pop(name)
        return [(name, renewal) for name, (renewal, _, _) in found]

    def known(self) -> KnownLeases:
        """Return a copy of the table of leases, to be passed to `shorten` later.

        A renewal replaces the lease's entry, so `shorten` can tell which leases were renewed since.
        """
        return dict(self._leases)

    def left(self, most: int) -> list[RemainingTime]:
        """Return the remaining times of up to `most` leases, to report to a restarted member.

        During a grace period, in which leases are kept past their deadlines, the list has one more
        entry: it is named `GRACE`, and gives the time until that period ends.
        """
        names = dict.fromkeys(name for _, name in self._order[:most] if name in self._leases)
        found = ((name, self._leases[name]) for name in names)
        left = [(name, renewal, end_ms - self._running_ms) for name, (renewal, _, end_ms) in found]
        grace_ms = self._grace_ms - self._running_ms
        return [*left, (GRACE, 0, grace_ms)] if grace_ms > 0 else left

    def shorten(self, reported: Iterable[RemainingTime], known: KnownLeases) -> None:
        """Move the deadlines of leases earlier where other members have `reported` less remaining
        time.

        `known` is a copy of the lease table from when they were asked.  A lease that was renewed
        since is skipped, because the report about it is out of date.
        """
        for name, renewal, left_ms in reported:
            lease, end_ms = self._leases.get(name), self._running_ms + left_ms
            if name == GRACE:
                self._grant(left_ms)
            elif lease and lease is known.get(name) and lease[0] == renewal and end_ms < lease[2]:
                self._leases[name] = known[name] = renewal, lease[1], end_ms
                heappush(self._order, (end_ms, name))
