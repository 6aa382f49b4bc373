"""Gives a node whose disk was lost a new node id.

The node has forgotten its votes and promises, so it must never vote under its old id again.  Its
peers refuse it until an operator assigns an unused id.  The new id is stored in the identity file
of the node's data directory.  It overrides the configured id, so the configuration need not be
edited.
"""

from __future__ import annotations

import dataclasses
import shutil
from pathlib import Path

from comitia.kernel import NodeId
from comitia.node.admin.admin_requests import OperationRefused
from comitia.node.config import Config
from comitia.node.storage import datadir
from comitia.node.storage.identity import read
from comitia.node.storage.wal import identity_in
from comitia.node.transport.links import PeerLinks


def renumbered(config: Config) -> Config:
    """Return `config` with the new node id that an operator assigned after the node lost its disk.

    If no new id was assigned, return `config` unchanged.  Raises SnapshotError, OSError.
    """
    disk_identity = read(Path(config.data))
    if disk_identity is None or config.node != disk_identity.instead_of:
        return config
    address = str(config.advertised_peer())
    return dataclasses.replace(config, node=disk_identity.number, advertise=address)


def assign_node_id(links: PeerLinks, new_id: NodeId) -> None:
    """Give the node that owns `links` the new id `new_id`, and make it restart.

    Raises OperationRefused if the node is part of a cluster or may have voted; raises OSError.
    """
    gate, old_id = links.gate, links.identity.node
    assert gate is not None, "a node that is asked over HTTP has an admission gate"
    disk_identity, members = gate.admission.identity, gate.admission.members
    if disk_identity.cluster:
        raise OperationRefused(f"n{old_id} has data of its cluster: its number stays")
    if disk_identity.founders:
        raise OperationRefused(
            f"n{old_id} is about to bootstrap a cluster with others: its number stays"
        )
    if not links.refusals:
        raise OperationRefused(f"nobody refuses n{old_id}: its number may stay")
    if new_id < 1 or new_id in members:
        raise OperationRefused(
            f"n{new_id} is the number of an initial member: choose one that nobody had"
        )
    gate.renumber(new_id)


def forget_old_number(directory: Path, new_id: NodeId) -> None:
    """Remove the write-ahead log and the address book that this node wrote under its old id, before
    it was assigned the id `new_id`.

    This is safe: no cluster had admitted the node when it wrote those files, so the log holds no
    votes.  Raises OSError.
    """
    disk_identity, wal = read(directory), directory / datadir.WAL
    if disk_identity is None or disk_identity.number != new_id or disk_identity.cluster:
        return
    log_identity = identity_in(wal)
    if log_identity is not None and log_identity.node != new_id:
        shutil.rmtree(wal)
        (directory / datadir.ADDRESS_BOOK).unlink(missing_ok=True)
