"""A node whose disk was lost continues under a new number.

It has forgotten its promises under the old number, which must therefore never vote again.  Its
peers refuse the node until an operator gives it an unused number.  The papers hold that number,
which takes precedence over the one in the configuration; the configuration may stay as it is.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import msgspec

from comitia.kernel import NodeId
from comitia.node.admin.admin_requests import OperationRefused
from comitia.node.config import Config
from comitia.node.host import Host
from comitia.node.storage import datadir
from comitia.node.storage.identity import read
from comitia.node.storage.wal import identity_in


def renumbered(config: Config) -> Config:
    """Return `config` with the latest number of its node.

    Raises SnapshotError, OSError.
    """
    disk_identity = read(Path(config.data))
    if disk_identity is None or config.node != disk_identity.instead_of:
        return config
    at = str(config.reached_at())
    return msgspec.structs.replace(config, node=disk_identity.number, advertise=at)


def assign_node_id(host: Host, number: NodeId) -> None:
    """Make the node of `host` n`number`, and let it start again at once.

    Raises Refused if the node takes part, or may have promised something.  Raises OSError.
    """
    gate = host.links.gate
    assert gate is not None, "a node that is asked over HTTP has papers"
    disk_identity, members = gate.admission.identity, gate.admission.members
    if disk_identity.cluster:
        raise OperationRefused(f"n{host.id} has data of its cluster: its number stays")
    if disk_identity.founders:
        raise OperationRefused(
            f"n{host.id} is about to found a cluster with others: its number stays"
        )
    if not host.links.refusals:
        raise OperationRefused(f"nobody refuses n{host.id}: its number may stay")
    if number < 1 or number in members:
        raise OperationRefused(f"n{number} is the number of a founder: choose one that nobody had")
    gate.begin_anew(number)


def forget_old_number(directory: Path, number: NodeId) -> None:
    """Remove the files that the present n`number` wrote while it waited under another number.

    Such a log holds no promises: its node belonged to no cluster.  Raises OSError.
    """
    disk_identity, wal = read(directory), directory / datadir.WAL
    if disk_identity is None or disk_identity.number != number or disk_identity.cluster:
        return
    older = identity_in(wal)
    if older is not None and older.node != number:
        shutil.rmtree(wal)
        (directory / datadir.ADDRESS_BOOK).unlink(missing_ok=True)
