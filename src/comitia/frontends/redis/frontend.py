"""A member's Redis service, from the machine to the port."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

from comitia.frontends.redis.event_dispatch import databases_of
from comitia.frontends.redis.listener import RedisListener
from comitia.frontends.redis.maxmemory import Bounds
from comitia.frontends.redis.status_report import Locks
from comitia.machines.redis import Redis, lazy_free
from comitia.machines.redis.acl import Users
from comitia.machines.redis.databases import COUNT
from comitia.node.config import TIMEOUT_MS
from comitia.service.leaderless_backend import LeaderlessBackend, RegisterAdapter
from comitia.service.machine_backend import AccessLevel
from comitia.service.replicated import ReplicatedService
from comitia.service.server import Server
from comitia.system.service_reports import Reporter


class RedisFrontend(Server):
    """A `Server` with the Redis port.  Users with all permissions may operate the cluster.

    While the host restores its state, clients may `wait` at the door, which answers -LOADING.
    """

    def __init__(self, application: ReplicatedService | LeaderlessBackend) -> None:
        databases = COUNT if isinstance(application, ReplicatedService) else 1
        self.door = RedisListener(application, databases=databases)
        super().__init__(application, {"redis": self.door})
        application.idle = lazy_free.free
        if isinstance(application, ReplicatedService) and self.quotas is not None:
            databases_of(application).admit(self._learn)
            self.door.bounds = Bounds(application, self.door.refuse_more, self.quotas)

    @classmethod
    def of_log(
        cls, reads: Literal["lease", "index", "stale"] = "lease", timeout_ms: int = TIMEOUT_MS
    ) -> RedisFrontend:
        """Return the front of a database replicated by a log."""
        return cls(ReplicatedService(Redis(), reads, timeout_ms))

    @classmethod
    def of_registers(
        cls, registers: RegisterAdapter, timeout_ms: int = TIMEOUT_MS
    ) -> RedisFrontend:
        """Return the front of registers without leader and log."""
        return cls(LeaderlessBackend(registers, timeout_ms))

    def reporters(self) -> dict[str, Reporter]:
        found, service = super().reporters(), self.application
        if isinstance(service, ReplicatedService) and databases_of(service).coordination.timed:
            found["locks"] = Locks(databases_of(service), service.measures)
        return found

    def protect(self, *passwords: str) -> None:
        """Clients need one of these passwords, until ACL changes it."""
        self.door.access.set_password(*(password.encode() for password in passwords))

    @property
    def protected(self) -> bool:
        """Return whether a client that gives no password may do less than everything."""
        return self.door.access.protected

    def right(self, service: str, user: str) -> AccessLevel:
        """Return what a user may do at a service: an operator may execute every command."""
        found = self.door.access.everybody.get(user.encode())
        if found is None or not found.on:
            return AccessLevel.NONE
        if found.everything:
            return AccessLevel.OPERATOR
        return AccessLevel.SERVICE if found.uses(service) else AccessLevel.NONE

    def verifies(self, user: str, password: str, source: str = "") -> bool:
        """Return whether the user has this password.

        Raises Guessing after too many wrong passwords from the host `source`.
        """
        return self.door.access.known(user.encode(), password.encode(), source) is not None

    def sasl_keys(self, user: str) -> Sequence[bytes]:
        """Return the keys of the user's passwords for SASL."""
        return self.door.access.sasl_keys(user.encode())

    def _learn(self, users: Users) -> None:
        self.door.access.learn(users)
        for changed in self._followers:
            changed()
