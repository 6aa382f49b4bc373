"""A member's Redis service, from the machine to the port."""

from __future__ import annotations

from typing import Literal

from comitia.machines.redis import Redis, graves
from comitia.machines.redis.databases import COUNT
from comitia.net.config import TIMEOUT_MS
from comitia.net.reporting import Reporter
from comitia.serve.redis.bounds import Bounds
from comitia.serve.redis.door import Door
from comitia.serve.redis.report import Locks
from comitia.serve.redis.telling import databases_of
from comitia.service.front import Front
from comitia.service.leaderless import Leaderless, Registers
from comitia.service.replicated import Service


class RedisFront(Front):
    """A `Front` with the Redis port.  Users with all permissions may operate the cluster.

    While the host restores its state, clients may `wait` at the door, which answers -LOADING.
    """

    def __init__(self, application: Service | Leaderless) -> None:
        databases = COUNT if isinstance(application, Service) else 1
        self.door = Door(application, databases=databases)
        super().__init__(application, {"redis": self.door})
        application.idle = graves.free
        if isinstance(application, Service):
            databases_of(application).admit(self.door.access.learn)
            self.door.bounds = Bounds(application, self.door.refuse_more)

    @classmethod
    def of_log(
        cls, reads: Literal["lease", "index", "stale"] = "lease", timeout_ms: int = TIMEOUT_MS
    ) -> RedisFront:
        """Return the front of a database replicated by a log."""
        return cls(Service(Redis(), reads, timeout_ms))

    @classmethod
    def of_registers(cls, registers: Registers, timeout_ms: int = TIMEOUT_MS) -> RedisFront:
        """Return the front of registers without leader and log."""
        return cls(Leaderless(registers, timeout_ms))

    def reporters(self) -> dict[str, Reporter]:
        found, service = super().reporters(), self.application
        if isinstance(service, Service) and databases_of(service).coordination.timed:
            found["locks"] = Locks(databases_of(service), service.measures)
        return found

    def protect(self, *passwords: str) -> None:
        """Clients need one of these passwords, until ACL changes it."""
        self.door.access.set_password(*(password.encode() for password in passwords))

    @property
    def protected(self) -> bool:
        """Return whether a client that gives no password may do less than everything."""
        return self.door.access.protected

    def admits(self, user: str, password: str, source: str = "") -> bool:
        """Return whether a user with this password may operate the cluster: only one that may
        execute every command.

        Raises Guessing after too many wrong passwords from the host `source`.
        """
        found = self.door.access.known(user.encode(), password.encode(), source)
        return found is not None and found.everything
