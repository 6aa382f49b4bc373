"""Ends sessions, locks and other leases of a machine that are no longer renewed.

Every member measures, by its own elapsed clock, how long it has seen the same renewal of a lease.
When this exceeds the lease's time to live, the leader writes the end into the log, where an earlier
entry with a new renewal takes precedence.  So no clock is compared with another: a wrong clock, a
change of leader or a restart of all members can only make a lease live longer.
`comitia.service.lease_deadlines` says which time counts.

Members only look at renewed leases and those about to end: leases at rest cost nothing.  They look
when the machine has changed and when a lease ends, so a member without leases never wakes for them.
For each new lease they also look at two older ones, which their owners may have ended long before
their time.
"""

from __future__ import annotations

import asyncio
import math

from comitia.machines.state_machine import LeaseOwner
from comitia.node.clocks import elapsed_ms
from comitia.service.lease_deadlines import LeaseDeadlines
from comitia.service.replicated import ReplicatedService
from comitia.system.periodic import aligned_delay

CHECK_S = 0.25
"""How often a member with leases notes whether it runs, and whether its clients are served."""
GAP_MS = 25
"""The least time between two checks; a lease may begin and end this much late."""
MAX_EXPIRING = 500
"""The most ends in flight: when many leases expire together, clients' writes pass between them."""


class LeaseExpiry:
    """Ends the leases of the machine that `service` replicates."""

    def __init__(self, service: ReplicatedService, machine: LeaseOwner) -> None:
        self._service, self._machine = service, machine
        self._deadlines = LeaseDeadlines(elapsed_ms())
        self._timer: asyncio.TimerHandle | None = None
        self._looked_ms = 0
        self._heeds = False  # whether a change is a reason for a check: none is planned soon
        self._served = True  # at the last check
        self._disturbances = 0
        self._ending = 0  # the ends in flight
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

    def present(self) -> LeaseDeadlines:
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
        service, older = self._service, len(deadlines)
        deadlines.upgrading = service.level < service.supported_level
        served, self._served = self._served, service.takes_writes
        deadlines.renew(self._machine.renewed(), self._looked_ms, served and self._served)
        if self._disturbances != service.disturbances:
            self._disturbances = service.disturbances
            if older:
                deadlines.disturbed()
        for name, renewal in deadlines.in_turn(min(2 * (len(deadlines) - older), older)):
            if self._machine.expire(name, renewal) is None:
                deadlines.forget(name)
        for name, renewal in deadlines.over(MAX_EXPIRING - self._ending):
            command = self._machine.expire(name, renewal)
            if command is None:
                deadlines.forget(name)
            elif service.leads and self._served:
                self._ending += 1
                service.write([command], sum(map(len, command)), self._ended)
        if deadlines:
            wait_ms = max(deadlines.rest_ms(math.ceil(1000 * aligned_delay(CHECK_S))), GAP_MS)
            self._timer = asyncio.get_running_loop().call_later(wait_ms / 1000, self._look)

    def _ended(self, outcome: object) -> None:
        self._ending -= 1  # after a failure, `LeaseDeadlines.over` returns the lease again
