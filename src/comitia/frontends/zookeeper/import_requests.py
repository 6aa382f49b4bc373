"""The rights for the requests of `comitia.machines.zookeeper.bulk_import`, and its reads."""

from __future__ import annotations

from typing import TYPE_CHECKING

from comitia.machines.zookeeper import bulk_import
from comitia.machines.zookeeper.records import INT, NO_AUTH, UNIMPLEMENTED, KeeperError

if TYPE_CHECKING:
    from comitia.frontends.zookeeper.connection import ZooKeeperConnection


def refusal(client: ZooKeeperConnection) -> int:
    """Return the error for a client that may not import, and 0 for one that may."""
    if not client.door.logins.is_operator(client):
        return NO_AUTH
    return UNIMPLEMENTED if client.door.backend.usable < 3 else 0


def limit(client: ZooKeeperConnection, request: bytes) -> bytes:
    """Return the size of the largest request."""
    if error := refusal(client):
        raise KeeperError(error)
    return INT.pack(client.door.backend.settings.zookeeper_max_request_bytes)


def verify(client: ZooKeeperConnection, request: bytes) -> bytes:
    """Return how the tree differs from the nodes of `request`."""
    if error := refusal(client):
        raise KeeperError(error)
    return bulk_import.verify(client.door.machine.tree, request, client.credentials)
