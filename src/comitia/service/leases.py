"""Ends sessions, locks and other leases of a machine that are no longer renewed.

Every member measures, by its own elapsed clock, how long it has seen the same renewal of a lease.
When this exceeds the lease's time to live, the leader writes the end into the log, where an earlier
entry with a new renewal takes precedence.  So no clock is compared with another: a wrong clock, a
change of leader or a restart of all members can only make a lease live longer.

Members only look at renewed leases and those about to end: leases at rest cost nothing.  They look
when the machine has changed and when a lease ends, so a member without leases never wakes for them.
For each new lease they also look at two older ones, which their owners may have ended long before
their time.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable
from heapq import heapify, heappop, heappush, heapreplace
from itertools import islice

from comitia.machines.machine import Leasing
from comitia.net.clocks import elapsed_ms
from comitia.net.pauses import pause
from comitia.service.backend import nobody
from comitia.service.replicated import Service

LOOK_S = 0.25
"""How often a member with leases notes that it is running: see `PAUSE_MS`."""
GAP_MS = 25
"""The least time between two checks; a lease may begin and end this much late."""
SPARE = 8
"""A lease gets 1/8 more than its time to live: its owner, which counts from before it sent the
renewal, knows of the end before any other client can take over.
"""
AGAIN_MS = 1000
"""A member that becomes the leader ends within this time the leases that expired before."""
PAUSE_MS = 1000
"""A member that made no check for this long was paused itself: renewals may be on their way."""

Left = tuple[bytes, int, int]
"""The name and renewal of a lease, and the milliseconds until the leader may end it."""
Known = dict[bytes, tuple[int, int, int]]
"""The leases of one moment: see `Deadlines.known`."""


class Deadlines:
    """The ends of leases, by a clock that stands still while this member did."""

    def __init__(self, now_ms: int) -> None:
        self._last_ms, self._running_ms = now_ms, 0
        self._leases: dict[bytes, tuple[int, int, int]] = {}  # renewal, time to live, and end
        self._order: list[tuple[int, bytes]] = []  # a heap with the present or a former end of each

    def __len__(self) -> int:
        return len(self._leases)

    def renew(self, leases: Iterable[tuple[bytes, int, int]], now_ms: int) -> None:
        """The time is `now_ms`, and `leases` were renewed: by name, renewal and time to live."""
        passed_ms, self._last_ms = now_ms - self._last_ms, now_ms
        if passed_ms <= PAUSE_MS:
            self._running_ms += passed_ms
        for name, renewal, ttl_ms in leases:
            known, end_ms = self._leases.get(name), self._end(ttl_ms)
            if known is None or end_ms < known[2]:  # a renewal may shorten the time to live
                heappush(self._order, (end_ms, name))
            self._leases[name] = renewal, ttl_ms, end_ms

    def _end(self, ttl_ms: int) -> int:
        return self._running_ms + ttl_ms + ttl_ms // SPARE

    def over(self) -> list[tuple[bytes, int]]:
        """Return name and renewal of the expired leases.

        Each is returned again soon, in case its end is not decided, unless it is forgotten.
        """
        found = []
        while self._order and self._order[0][0] < self._running_ms:
            _, name = heappop(self._order)
            if name not in self._leases:
                continue
            renewal, ttl_ms, end_ms = self._leases[name]
            if end_ms < self._running_ms:
                found.append((name, renewal))
                end_ms = self._running_ms + min(ttl_ms, AGAIN_MS)
            heappush(self._order, (end_ms, name))
        return found

    def rest_ms(self, most_ms: int) -> int:
        """Return the time until `over` has something to return, but at most `most_ms`."""
        order, until_ms = self._order, self._running_ms + most_ms
        while order and order[0][0] < until_ms:
            noted_ms, name = order[0]
            if name not in self._leases:
                heappop(order)
            elif (end_ms := self._leases[name][2]) > noted_ms:
                heapreplace(order, (end_ms, name))
            else:
                return noted_ms + 1 - self._running_ms
        return most_ms

    def left_ms(self, name: bytes) -> int | None:
        """Return how long a lease lives unless it is renewed; None if there is none."""
        lease = self._leases.get(name)
        return None if lease is None else max(0, lease[2] - lease[1] // SPARE - self._running_ms)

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

    def known(self) -> Known:
        """Return the present leases; a renewal replaces a lease's entry by another object."""
        return dict(self._leases)

    def left(self, most: int) -> list[Left]:
        """Return the time that leases have left, for another member."""
        names = dict.fromkeys(name for _, name in self._order[:most] if name in self._leases)
        found = ((name, self._leases[name]) for name in names)
        return [(name, renewal, end_ms - self._running_ms) for name, (renewal, _, end_ms) in found]

    def shorten(self, told: Iterable[Left], known: Known) -> None:
        """Adopt the earlier ends that others have `told`, for leases that are still as `known`."""
        for name, renewal, left_ms in told:
            lease, end_ms = self._leases.get(name), self._running_ms + left_ms
            if lease and lease is known.get(name) and lease[0] == renewal and end_ms < lease[2]:
                self._leases[name] = known[name] = renewal, lease[1], end_ms
                heappush(self._order, (end_ms, name))


class Leases:
    """Ends the leases of the machine that `service` replicates."""

    def __init__(self, service: Service, machine: Leasing) -> None:
        self._service, self._machine = service, machine
        self._deadlines = Deadlines(elapsed_ms())
        self._timer: asyncio.TimerHandle | None = None
        self._looked_ms = 0
        self._heeds = False  # whether a change is a reason for a check: none is planned soon
        service.leases = self

    def start(self) -> None:
        """Begin the checks, in the loop of the service."""
        self._look()

    def changed(self) -> None:
        """The machine may have new renewals."""
        if not self._heeds:
            return
        if (wait_ms := self._looked_ms + GAP_MS - elapsed_ms()) > 0:
            self.stop()
            self._timer = asyncio.get_running_loop().call_later(wait_ms / 1000, self._look)
        else:
            self._look()

    def left_ms(self, name: bytes) -> int | None:
        """Return how long a lease lives unless it is renewed; None if there is none."""
        return self._deadlines.left_ms(name)

    def present(self) -> Deadlines:
        """Return the deadlines after a check, so that they have the time and all renewals."""
        self._look()
        return self._deadlines

    def stop(self) -> None:
        """Stop checking."""
        self._heeds = False
        if self._timer is not None:
            self._timer.cancel()

    def _look(self) -> None:
        self.stop()
        deadlines, self._looked_ms, self._heeds = self._deadlines, elapsed_ms(), True
        older = len(deadlines)
        deadlines.renew(self._machine.renewed(), self._looked_ms)
        for name, renewal in deadlines.in_turn(min(2 * (len(deadlines) - older), older)):
            if self._machine.expire(name, renewal) is None:
                deadlines.forget(name)
        for name, renewal in deadlines.over():
            command = self._machine.expire(name, renewal)
            if command is None:
                deadlines.forget(name)
            elif self._service.leads:
                self._service.write([command], sum(map(len, command)), nobody)
        if deadlines:
            wait_ms = max(deadlines.rest_ms(math.ceil(1000 * pause(LOOK_S))), GAP_MS)
            self._timer = asyncio.get_running_loop().call_later(wait_ms / 1000, self._look)
