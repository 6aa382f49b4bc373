"""The service of one member: an application for the host, and the front doors for clients.

All doors of a member share its application, its leases and its log.  Each has a name, used by the
configuration, other members and operators, and a port of its own.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import time
from collections.abc import Callable, Mapping, Sequence
from hmac import compare_digest
from typing import Protocol, TypeAlias, runtime_checkable

from comitia.machines.state_machine import LeaseOwner
from comitia.node.application import HostAPI
from comitia.service.backend import BaseService
from comitia.service.client_budget import ClientBudget
from comitia.service.lease_expiry import LeaseExpiry
from comitia.service.lease_recovery import LeaseRecovery
from comitia.service.listener import Listener
from comitia.service.machine_backend import AccessLevel
from comitia.service.outcome import FailedOutcomes
from comitia.service.quota import QuotaManager
from comitia.service.replicated import ReplicatedService
from comitia.system.login_throttle import LoginThrottle
from comitia.system.service_reports import Reporter, Usage

CATCH_UP_S = 5.0
"""How long clients wait for a member to catch up, which needs a majority."""
RETRY_S = 0.1
"""The pause before the cluster is asked again."""

ListenSockets: TypeAlias = socket.socket | Mapping[str, socket.socket]
"""The bound sockets of the doors, by name; a single door may give the socket alone."""


class Frontend(Protocol):
    """The entrance for clients: see `comitia.service.listener.Listener`."""

    budget: ClientBudget

    def encrypt(self, tls: ssl.SSLContext, optional: bool = False) -> None:
        """Clients speak TLS from the start; if it is `optional`, they may also connect without."""

    async def wait(self, listen: socket.socket) -> None:
        """The member does not serve yet: clients on `listen` wait, or are asked to come again."""

    def attend(self, host: HostAPI) -> None:
        """The member serves, with or without this door: begin the duties that a leader has."""

    async def open(self, host: HostAPI, listen: socket.socket) -> None:
        """The member serves: serve clients on this socket, including those that have waited."""

    async def close(self) -> None:
        """Answer the commands under way, and disconnect every client."""


@runtime_checkable
class Maintaining(Protocol):
    """A door whose machine needs regular work, even at a member that does not open it."""

    def maintain(self) -> None:
        """The member serves: do that work until `close`."""


class Server:
    """Give `application` to a host; once that runs, `open` the doors to clients."""

    def __init__(self, application: BaseService, doors: Mapping[str, Frontend]) -> None:
        self.application, self.doors = application, dict(doors)
        self.budget = ClientBudget()
        """The files and memory that the clients of all doors share."""
        self.leases: LeaseExpiry | None = None
        """Ends the leases that the machine keeps, if it keeps any."""
        if isinstance(application, ReplicatedService) and isinstance(
            application.machine, LeaseOwner
        ):
            self.leases = LeaseExpiry(application, application.machine)
        self.quotas = (
            QuotaManager(application) if isinstance(application, ReplicatedService) else None
        )
        """Bounds the data of the services that share the log, if there is one."""
        self._passwords: list[bytes] = []
        self._guesses = LoginThrottle()
        self._followers: list[Callable[[], None]] = []
        self._recall: LeaseRecovery | None = None
        self._waited = False

    def encrypt(self, tls: ssl.SSLContext, optional: bool = False) -> None:
        """Clients speak TLS from the start; if it is `optional`, they may also connect without."""
        for door in self.doors.values():
            door.encrypt(tls, optional)

    def protect(self, *passwords: str) -> None:
        """Operators need one of these passwords."""
        self._passwords = [password.encode() for password in passwords]

    @property
    def protected(self) -> bool:
        """Return whether clients need a password."""
        return bool(self._passwords)

    def admits(self, user: str, password: str, source: str = "") -> bool:
        """Return whether a user with this password, from the host `source`, may operate the
        cluster.

        Raises Guessing after too many wrong passwords from there.
        """
        return (
            self.verifies(user, password, source) and self.right("", user) is AccessLevel.OPERATOR
        )

    def right(self, service: str, user: str) -> AccessLevel:
        """Return what a user may do at a service: here, all who have a password are operators."""
        return AccessLevel.OPERATOR

    def sasl_keys(self, user: str) -> Sequence[bytes]:
        """Return the keys of the user's passwords for SASL."""
        return ()

    def follow_users(self, changed: Callable[[], None]) -> None:
        """Call `changed` whenever the users have changed."""
        self._followers.append(changed)

    def verifies(self, user: str, password: str, source: str = "") -> bool:
        """Return whether the user has this password; raises Guessing."""
        given = password.encode()
        self._guesses.check(source, user.encode(), given)
        right = [compare_digest(given, each) for each in self._passwords]
        if any(right) or not right:
            return True
        self._guesses.wrong(source, user.encode(), given)
        return False

    def _each(self, listen: ListenSockets) -> list[tuple[Frontend, socket.socket]]:
        """Return the doors that listen, with their sockets; they share the member's budget."""
        for door in self.doors.values():
            door.budget = self.budget
        if isinstance(listen, socket.socket):
            (door,) = self.doors.values()
            return [(door, listen)]
        return [(self.doors[name], at) for name, at in listen.items()]

    async def wait(self, listen: ListenSockets) -> None:
        """The host does not run yet: let clients on `listen` wait until `open`."""
        self._waited = True
        if self.quotas is not None:
            self.quotas.announce()
        for door, at in self._each(listen):
            await door.wait(at)

    async def open(self, host: HostAPI, listen: ListenSockets) -> None:
        """The host runs: serve clients on `listen`, including those that have waited."""
        self.application.attach(host)
        if self.quotas is not None:
            self.quotas.start()
        if self.leases is not None:
            self.leases.start()
        if self._waited:
            await self._catch_up()
        if self.leases is not None and isinstance(self.application, ReplicatedService):
            self._recall = LeaseRecovery(self.application, self.leases.present)
            self._recall.start()
        for door in self.doors.values():
            door.attend(host)
        for each in self.doors.values():
            if isinstance(each, Maintaining):
                each.maintain()
        for door, at in self._each(listen):
            await door.open(host, at)
        self.application.reporters = self.reporters()
        self.application.budget_usage = self._budget_usage

    def reporters(self) -> dict[str, Reporter]:
        """Return the services that operators see: all doors, since closed ones may have data."""
        return {name: door for name, door in self.doors.items() if isinstance(door, Reporter)}

    def _budget_usage(self) -> dict[str, Usage]:
        files = self.budget.files
        rejected = sum(door.rejected for door in self.doors.values() if isinstance(door, Listener))
        found = {"connections": Usage(used=files.used, limit=files.limit, refused=rejected)}
        for pool in (self.budget.unfinished, self.budget.unread):
            name = f"{pool.what.replace(' ', '_')}_bytes"
            found[name] = Usage(used=pool.size, limit=pool.limit, refused=pool.disconnected)
        return found

    async def _catch_up(self) -> None:
        """Wait until this member has applied everything that was decided before it started.

        Until then it does not know its users, and may believe that other members are too old.
        """
        until_s = time.monotonic() + CATCH_UP_S
        while time.monotonic() < until_s:
            answers: asyncio.Queue[object] = asyncio.Queue()
            self.application.sync(answers.put_nowait)
            if type(await answers.get()) is not FailedOutcomes:
                break
            await asyncio.sleep(RETRY_S)  # a node that is not yet a member refuses clients at once

    async def close(self) -> None:
        """Disconnect every client."""
        self.application.reporters, self.application.budget_usage = {}, dict
        if self._recall is not None:
            self._recall.stop()
        if self.quotas is not None:
            self.quotas.stop()
        if self.leases is not None:
            self.leases.stop()
        await asyncio.gather(*(door.close() for door in self.doors.values()))  # opened or not
        self.application.detach()
