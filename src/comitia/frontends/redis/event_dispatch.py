"""The events that a port receives from a copy of the databases, besides replies."""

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
    """Passes on the events of the databases of `service` after each batch; None ends that."""

    def __init__(self, service: ReplicatedService, databases: Redis) -> None:
        self._service, self._databases = service, databases

    def listen(self, hear: Callable[[BatchEvents], None] | None) -> None:
        """Call `hear` with the keys that were touched, once clients have their replies."""
        self._databases.listen(hear)

    def subscribe(self, deliver: Callable[[Sequence[Publication] | None], None] | None) -> None:
        """Call `deliver` with the published messages; None if some of them may be missing."""
        self._databases.subscribe(deliver)

    def track(self, warn: Callable[[ChangedKeys], None] | None) -> None:
        """Call `warn` with the changed keys, before clients have their replies."""
        self._databases.track(warn)

    @property
    def calls(self) -> ScriptCallStats:
        """Return the commands that scripts of this member's clients have executed."""
        return self._databases.calls

    @property
    def scripts(self) -> int:
        """Return how many scripts clients may call by their hashes."""
        return self._databases.scripts

    @property
    def keyspace_events(self) -> str:
        """Return which changes of keys are published automatically, in the letters of Redis."""
        return self._databases.events

    @property
    def senders(self) -> Sequence[object]:
        """Return the connections that sent the unanswered commands of the present batch; none if it
        is another member's.
        """
        return self._service.askers

    @property
    def peer_queries(self) -> PeerQueries:
        """Questions between members about their clients."""
        return self._service.peer_queries

    def read_local(self, command: Command) -> Reply:
        """Return the answer of this member's copy to a read, however old it is.

        Do not call this while a batch is executed, and so not from callbacks for replies.
        """
        return self._service.read_local(command)


def events_of(backend: Backend) -> DatabaseEvents | None:
    """Return the events of `backend` besides replies; None if it has no copy of the databases."""
    return (
        DatabaseEvents(backend, databases_of(backend))
        if isinstance(backend, ReplicatedService)
        else None
    )


def databases_of(service: ReplicatedService) -> Redis:
    """Return the databases that `service` replicates, alone or beside other machines."""
    found = find_machine(service.machine, Redis)
    assert found is not None, service.machine
    return found
