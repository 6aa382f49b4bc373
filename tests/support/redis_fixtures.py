"""Fixtures for a Redis front end in this process, and for redis-server beside it."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest
from redis_peer import Peer, peer, redis_server
from served_member import Stage

__all__ = ["connect", "peer", "port", "redis_server", "stage"]


@pytest.fixture
def stage() -> Iterator[Stage]:
    """A member that does not serve yet."""
    stage = Stage()
    yield stage
    stage.close()


@pytest.fixture
def port(stage: Stage) -> int:
    """The port of a door whose cluster decides at once."""
    stage.open()
    return stage.port


@pytest.fixture
def connect(port: int) -> Iterator[Callable[[], Peer]]:
    """Makes raw connections to the door."""
    made: list[Peer] = []

    def make() -> Peer:
        made.append(Peer(port))
        return made[-1]

    yield make
    for connection in made:
        connection.close()
