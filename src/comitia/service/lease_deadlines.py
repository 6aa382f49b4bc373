"""When leases end, by a clock that counts only the time in which their owners could renew them.

The cluster's own trouble never counts against its clients.  Three rules follow from that:

1. The clock stands still while the member knows no leader, cannot write, or is paused.
2. After such a gap, or a change of leader, clients need time to come back: they reconnect, and have
   lengthened their pauses between attempts.  So every lease has a grace period, which grows with
   the gap, up to the lease's whole time to live.
3. All grace periods together add at most one time to live to a renewal.  So frequent elections
   cannot keep the lease of a dead client alive for ever.

Each rule only makes a lease live longer, which is always safe.
"""

from __future__ import annotations

from collections.abc import Iterable
from heapq import heapify, heappop, heappush, heapreplace
from itertools import islice
from math import inf

SPARE, MOST_SPARE_MS = 8, 3000
"""See `spare_ms`."""
RETRY_MS = 1000
"""An expired lease whose end was not decided is ended again within this time."""
PAUSE_MS = 1000
"""A member that made no check for this long was paused itself: renewals may be on their way."""
GRACE_MS, GRACE_PER_GAP = 3000, 2
"""The grace period is this long, and twice the gap more: clients double their pauses."""
GRACE = b"\0"
"""No lease has this name: under it, a member tells others how long its grace period lasts."""

RemainingTime = tuple[bytes, int, int]
"""The name and renewal of a lease, and the milliseconds until it expires without any grace."""
KnownLeases = dict[bytes, tuple[int, int, int]]
"""The leases of one moment: see `LeaseDeadlines.known`."""


def spare_ms(ttl_ms: int) -> int:
    """Return how much longer than its time to live a lease lasts.

    Its owner, which counts from before it sent the renewal, then knows of the end before any other
    client can take over.
    """
    return min(ttl_ms // SPARE, MOST_SPARE_MS)


class LeaseDeadlines:
    """The ends of the leases, as one member times them."""

    def __init__(self, now_ms: int) -> None:
        self._last_ms, self._running_ms = now_ms, 0
        self._leases: dict[bytes, tuple[int, int, int]] = {}  # renewal, time to live, and end
        self._order: list[tuple[int, bytes]] = []  # a heap with the present or a former end of each
        self._gap_ms = 0  # the length of the present gap
        self._resumed_ms = self._grace_ms = 0  # the beginning and the end of the last grace period
        self.upgrading = False
        """Whether older members may serve clients: they count on an eighth more for every lease."""

    def __len__(self) -> int:
        return len(self._leases)

    def renew(
        self, leases: Iterable[tuple[bytes, int, int]], now_ms: int, served: bool = True
    ) -> None:
        """The time is `now_ms`, and `leases` were renewed: by name, renewal and time to live.

        `served` says whether clients could renew leases all the time since the last call.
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

    def disturbed(self) -> None:
        """Some renewals may have failed, although time goes on: begin a grace period."""
        self._grant(GRACE_MS)

    def _grant(self, grace_ms: int) -> None:
        self._resumed_ms = self._running_ms
        self._grace_ms = max(self._grace_ms, self._running_ms + grace_ms)

    def _spare_ms(self, ttl_ms: int) -> int:
        return ttl_ms // SPARE if self.upgrading else spare_ms(ttl_ms)

    def _end(self, ttl_ms: int) -> int:
        return self._running_ms + ttl_ms + self._spare_ms(ttl_ms)

    def _due(self, name: bytes) -> int:
        """Return the end of a lease, with its grace."""
        _, ttl_ms, end_ms = self._leases[name]
        if end_ms >= self._grace_ms:
            return end_ms
        whole_ms = self._resumed_ms + ttl_ms + self._spare_ms(ttl_ms)
        return max(end_ms, min(self._grace_ms, whole_ms, end_ms + ttl_ms))

    def over(self, most: float = inf) -> list[tuple[bytes, int]]:
        """Return name and renewal of the expired leases: at `most` so many, the earliest first.

        Each is returned again soon, in case its end is not decided, unless it is forgotten.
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
        """Return the time until `over` has something to return, but at most `most_ms`."""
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
        """Return how long a lease lives unless it is renewed; None if there is none."""
        if name not in self._leases:
            return None
        ttl_ms = self._leases[name][1]
        return min(max(0, self._due(name) - self._spare_ms(ttl_ms) - self._running_ms), ttl_ms)

    def forget(self, name: bytes) -> None:
        """A lease has ended."""
        self._leases.pop(name, None)
        if len(self._order) > 2 * len(self._leases) + 100:
            self._order = [(end_ms, each) for each, (_, _, end_ms) in self._leases.items()]
            heapify(self._order)

    def in_turn(self, count: int) -> list[tuple[bytes, int]]:
        """Return name and renewal of `count` leases; the next call goes on with the others."""
        found = [*islice(self._leases.items(), count)]
        for name, _ in found:
            self._leases[name] = self._leases.pop(name)
        return [(name, renewal) for name, (renewal, _, _) in found]

    def known(self) -> KnownLeases:
        """Return the present leases; a renewal replaces a lease's entry by another object."""
        return dict(self._leases)

    def left(self, most: int) -> list[RemainingTime]:
        """Return the time that leases have left, for another member."""
        names = dict.fromkeys(name for _, name in self._order[:most] if name in self._leases)
        found = ((name, self._leases[name]) for name in names)
        left = [(name, renewal, end_ms - self._running_ms) for name, (renewal, _, end_ms) in found]
        grace_ms = self._grace_ms - self._running_ms
        return [*left, (GRACE, 0, grace_ms)] if grace_ms > 0 else left

    def shorten(self, told: Iterable[RemainingTime], known: KnownLeases) -> None:
        """Adopt the earlier ends that others have `told`, for leases that are still as `known`."""
        for name, renewal, left_ms in told:
            lease, end_ms = self._leases.get(name), self._running_ms + left_ms
            if name == GRACE:
                self._grant(left_ms)
            elif lease and lease is known.get(name) and lease[0] == renewal and end_ms < lease[2]:
                self._leases[name] = known[name] = renewal, lease[1], end_ms
                heappush(self._order, (end_ms, name))
