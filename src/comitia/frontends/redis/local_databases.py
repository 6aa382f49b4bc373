"""Gives the Redis listener access to the local databases' events, scripts and stale reads."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from comitia.machines.multiplexer import find_machine
from comitia.machines.redis import Redis
from comitia.machines.redis.key_listeners import BatchEvents, ChangedKeys, Publication
from comitia.machines.redis.scripts.call_stats import ScriptCallStats
from comitia.machines.reply import Reply
from comitia.machines.state_machine import Command
from comitia.service.backend import Backend
from comitia.service.peer_queries import PeerQueries
from comitia.service.replicated import ReplicatedService


class DatabaseEvents:
    """Registers callbacks for the events of each applied batch; None unregisters a callback."""

    def __init__(self, service: ReplicatedService, databases: Redis) -> None:
        self._service, self._databases = service, databases

    def listen(self, hear: Callable[[BatchEvents], None] | None) -> None:
        """Call `hear` with the keys that were touched, once clients have their replies."""
        self._databases.listen(hear)

    def subscribe(self, deliver: Callable[[Sequence[Publication] | None], None] | None) -> None:
        """Call `deliver` with the published messages, or with None if some may have been missed."""
        self._databases.subscribe(deliver)

    def track(self, warn: Callable[[ChangedKeys], None] | None) -> None:
        """Call `warn` with the changed keys, before clients have their replies."""
        self._databases.track(warn)

    @property
    def calls(self) -> ScriptCallStats:
        """Return statistics of the commands called by Lua scripts of this member's clients."""
        return self._databases.calls

    @property
    def scripts(self) -> int:
        """Return the number of cached scripts."""
        return self._databases.scripts

    @property
    def keyspace_events(self) -> str:
        """Return the value of `notify-keyspace-events`."""
        return self._databases.events

    @property
    def senders(self) -> Sequence[object]:
        """Return the connection that sent each unanswered command of the batch being applied.

        The result is empty if the batch came from another member.
        """
        return self._service.askers

    @property
    def peer_queries(self) -> PeerQueries:
        """Return the channel on which members ask each other about their clients."""
        return self._service.peer_queries

    def read_local(self, command: Command) -> Reply:
        """Execute a read on this member's state, which may be stale.

        Do not call this while a batch is being applied, for example from a reply callback.
        """
        return self._service.read_local(command)


def events_of(backend: Backend) -> DatabaseEvents | None:
    """Return the `DatabaseEvents` of `backend`; None if it has no local databases."""
    return (
        DatabaseEvents(backend, databases_of(backend))
        if isinstance(backend, ReplicatedService)
        else None
    )


def databases_of(service: ReplicatedService) -> Redis:
    """Return the Redis state machine of `service`, also if it is inside a multiplexer."""
    found = find_machine(service.machine, Redis)
    assert found is not None, service.machine
    return found
