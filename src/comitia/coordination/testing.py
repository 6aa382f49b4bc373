"""Locks and related tools in the fixture `replicas`: sessions of programs, without a server."""

from __future__ import annotations

from typing import cast

from comitia.coordination.backends.cluster import ClusterBackend
from comitia.coordination.session import LockSession
from comitia.coordination.urls import TTL_S, connect
from comitia.embedded import testing


class Replicas(testing.Replicas):
    """The type of the fixture `replicas`."""

    def __init__(self) -> None:
        super().__init__()
        self._sessions: list[tuple[object, LockSession]] = []

    def connect(self, one: object, ttl: float = TTL_S) -> LockSession:
        """Return a session of the program with replica `one`, as `comitia.connect(one)` does."""
        session = connect(one, ttl=ttl)
        self._sessions.append((one, session))
        return session

    def pause(self, one: object, seconds: float) -> None:
        """Pause the program with replica `one` for this long: others may then hold its locks."""
        self.clock.advance(seconds)
        for owner, session in self._sessions:
            if owner is one:
                cluster = cast(ClusterBackend, session._runtime.backend)
                session._wait(cluster.stand_still(seconds))

    def finish(self) -> None:
        """End all sessions, and repeat all commands where strings have other hashes."""
        for _, session in self._sessions:
            session.close()
        super().finish()
