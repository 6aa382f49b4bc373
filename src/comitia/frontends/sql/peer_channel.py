"""The channel on which members forward writes, and compare their SQLite and their free space."""

from __future__ import annotations

from comitia.service.machine_backend import MachineBackend
from comitia.service.peer_queries import PeerQueries

QUERY_TAG, ANSWER_TAG = b"V", b"W"


def peer_channel(backend: MachineBackend) -> PeerQueries:
    """Return the channel of the member that `backend` belongs to."""
    return backend.service.channel(QUERY_TAG, ANSWER_TAG)
