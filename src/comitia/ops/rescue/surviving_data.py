"""Reads the data folders of a lost cluster."""

from __future__ import annotations

import asyncio
import logging
import os
import shutil
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click
import structlog

from comitia import __version__
from comitia.cli.support.object_names import protocol_named
from comitia.frontends.registry import keeps_log, server_factory
from comitia.kernel import Ballot, Node, NodeId, Replica, Slot, Table
from comitia.kernel.admission import Admission, Origin, Papers
from comitia.kernel.stable_state import StableCodec
from comitia.node.application import Application
from comitia.node.clocks import wall_ms
from comitia.node.storage import identity as papers
from comitia.node.storage.backup_file import Backup, Header, write
from comitia.node.storage.durable_state import Locked, Storage
from comitia.node.storage.snapshots import SnapshotError, read_chunks, snapshot_path
from comitia.node.storage.wal import identity_in
from comitia.node.storage.wal_segment import Corrupt, Identity
from comitia.node.transport.address_book import decode
from comitia.ops.backup import verify_backup
from comitia.ops.bootstrap import BootstrapError, bootstrap_registers
from comitia.ops.membership import node_names
from comitia.ops.rescue.log_recovery import LogRecovery
from comitia.ops.rescue.merge_logs import count_overwritten, merge_logs
from comitia.ops.rescue.voter_sets import NullOut, electorates, missing_voters, started_copy
from comitia.protocols.abd.messages import Tagged, Timestamp
from comitia.protocols.caspaxos.messages import Register, State
from comitia.protocols.caspaxos.state import CONFIGURATION_KEY
from comitia.protocols.pbft.pbft import PbftReplica

INITIAL_BALLOT = Ballot(1, 0)
"""The ballot in which a new cluster has accepted its initial state: no proposer uses it."""


class SurvivingData:
    """The remains of a cluster, read from copies: the folders themselves stay unchanged."""

    def __init__(self, folders: tuple[Path, ...], making: Path) -> None:
        """Copy the contents of `folders` to `making` and read them.  Raises ClickException."""
        structlog.configure(
            logger_factory=structlog.PrintLoggerFactory(sys.stderr),
            wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR),
        )
        self._making = making
        self.backup: Backup | None = None
        """The state, if a log leads to one."""
        self._registers: dict[bytes, bytes] = {}
        self.unread: list[str] = []
        """The unreadable parts of the folders, with the reasons."""
        self.old: dict[NodeId, list[NodeId]] = {}
        """Nodes whose copy is older than their disk was in the end, and the nodes that know it."""
        self.replaced: dict[NodeId, int] = {}
        """How many batches of a node's log are missing in the one that is kept."""
        try:
            self._read(folders)
        except (Corrupt, Locked, BootstrapError, SnapshotError, ValueError, OSError) as error:
            raise click.ClickException(f"{error}; nothing was made") from error

    def _read(self, folders: tuple[Path, ...]) -> None:
        identities: dict[int, tuple[Path, Identity]] = {}
        empty = []
        for folder in _data_directories(folders):
            try:
                identity = identity_in(folder / "wal")
            except Corrupt as error:
                self.unread.append(f"left out, for it cannot be read: {error}")
                continue
            if identity is None:
                empty.append(folder)
                continue
            if identity.node in identities:
                raise ValueError(
                    f"{identities[identity.node][0]} and {folder} are both copies of "
                    f"n{identity.node}: name the newer one only"
                )
            identities[identity.node] = folder, identity
        if not identities:
            raise ValueError(
                "; ".join(self.unread) or f"no node has left data in {', '.join(map(str, folders))}"
            )
        if empty:
            raise ValueError(f"no node has left data in {', '.join(map(str, empty))}: leave it out")
        _check_one_cluster(identities)
        _, self.identity = next(iter(identities.values()))
        # Not as `server_factory` makes it for servers: members that may lie refuse commands without
        # a client's signature.
        self.protocol = protocol_named(self.identity.protocol)
        _, self._front = server_factory(self.protocol)
        self._founders = _initial_members([folder for folder, _ in identities.values()])
        self._admissions = {
            id: Admission(id, identity.cluster, _read_identity(folder) or Papers(b""))
            for id, (folder, identity) in identities.items()
        }
        nodes = asyncio.run(self._copied(identities))
        if not nodes:
            raise ValueError("; ".join(self.unread))
        self._judge(nodes)
        if keeps_log(self.protocol):
            self._revive(nodes)
        else:
            self._registers = _newest_values([nodes[id] for id in self._whole or self.left])

    def _judge(self, nodes: dict[int, Node]) -> None:
        """Identify the copies, find the old ones, and check whether a quorum is up to date."""
        view = self.protocol.view
        newest = started_copy(merge_logs(self.protocol, nodes))
        self.voters, self._electorates = view(newest).voters, electorates(self.protocol, newest)
        voting = {id for voters in self._electorates for id in voters}
        # A learner holds the log as well, as far as it had come.
        self.left = sorted({*voting, *view(newest).learners}.intersection(nodes))
        if not self.left:
            raise ValueError(
                f"{node_names(nodes)} never was a member, as far as its data tell, and may hold "
                f"next to nothing: name the folder of one that was: {node_names(voting)}"
            )
        self.old = {
            id: by for id in self.left if (by := _nodes_that_saw_newer(id, self._admissions))
        }
        replicas = {id: node for id, node in nodes.items() if isinstance(node, Replica)}
        latest = max(replicas, key=lambda id: replicas[id].decided_slot, default=0)
        if latest:  # entries that it shows to be decided were on a majority of disks
            decided = replicas[latest].decided_slot
            behind = [id for id in self.voters if id in nodes and view(nodes[id]).last < decided]
            if len(self.voters) - len(behind) <= len(self.voters) // 2:
                self.old = {id: [latest] for id in behind} | self.old
        counted = sorted(voting.intersection(self.left).difference(self.old))
        enough = (
            not missing_voters(self._electorates, counted) and len(counted) >= view(newest).quorum
        )
        self._whole = counted if enough else []

    async def _copied(self, identities: dict[int, tuple[Path, Identity]]) -> dict[int, Node]:
        """Copy the folders; return the nodes in their last state."""
        nodes = {}
        for id, (folder, identity) in identities.items():
            node = self.protocol.make(id, self._founders)
            codec = StableCodec(type(node))
            copy = self._making / f"n{id}"
            original = Storage(folder, identity, codec)  # no other process uses it meanwhile
            try:
                for part in ("wal", "snapshots"):
                    if (folder / part).is_dir():
                        shutil.copytree(folder / part, copy / part)
            finally:
                original.close()
            storage = Storage(copy, identity, codec)
            try:
                values = storage.recover()
                self._admissions[id].start(storage.mark, os.urandom(8))  # as a node that begins
            except Corrupt as error:
                self.unread.append(f"{node_names([id])}: not readable, and left out: {error}")
                continue
            finally:
                storage.close()
            if values is not None:
                codec.restore(node, values)
            nodes[id] = node
        return nodes

    def _revive(self, nodes: dict[int, Node]) -> None:
        """Derive the state from the log by the protocol's own rules."""
        newest = merge_logs(self.protocol, nodes)
        self.replaced = {
            other: count
            for other, node in nodes.items()
            if (count := count_overwritten(self.protocol, newest, node))
        }
        path = self._making / "state"
        if isinstance(newest, PbftReplica):
            self._replay(newest, path)
        else:
            self._run(newest, path)
        self.backup = Backup(path, sealed=False)
        self.keys = verify_backup(self.backup).keys

    def _run(self, newest: Node, path: Path) -> None:
        """Let the protocol decide the entries of `newest`."""
        directory = self._making / "running"
        if (snapshots := self._making / f"n{newest.id}" / "snapshots").is_dir():
            shutil.copytree(snapshots, directory / f"n{newest.id}" / "snapshots")
        revival = LogRecovery(
            self.protocol,
            self.identity.cluster,
            self._founders,
            newest,
            missing_voters(self._electorates, [newest.id]),
            directory,
            lambda: self._front().application,
        )
        asyncio.run(revival.copy(path, os.urandom(16)))

    def _replay(self, newest: PbftReplica, path: Path) -> None:
        """Execute only the batches that were executed before.

        Copies of one replica cannot decide anything together: they share a single key.
        """
        service, view = self._front().application, self.protocol.view(newest)
        if newest.snapshot:
            directory = self._making / f"n{newest.id}" / "snapshots"
            service.restore(read_chunks(snapshot_path(directory, newest.snapshot)))
        executing = ApplyingOut(service)
        newest.clone().on_start(executing)
        header = Header(
            cluster=self.identity.cluster,
            protocol=self.protocol.name,
            version=__version__,
            node=newest.id,
            slot=executing.slot,
            epoch=view.epoch,
            voters=self.voters,
            taken_ms=wall_ms(),
        )
        write(path, header, service.snapshot())

    def lines(self) -> list[str]:
        """Return a description of the available and the possibly missing data."""
        keys = len(self._registers) if self.backup is None else self.keys
        left = node_names(self.left)
        lines = [
            f"cluster {self.identity.cluster} ({self.identity.protocol}, voters "
            f"{node_names(self.voters)}): {keys:,} keys are left with {left}",
            *(f"  {reason}" for reason in self.unread),
        ]
        for id, by in self.old.items():
            lines.append(
                f"  n{id}: an older copy of its disk, as the data of {node_names(by)} tell"
            )
        for id, count in self.replaced.items():
            lines.append(f"  n{id}: {count:,} batches are left out that a later leader replaced")
        if self._whole:
            return [
                *lines,
                f"  {node_names(self._whole)} are a majority: nothing that was acknowledged is "
                "missing, unless nodes ran on after their data were copied",
            ]
        lost = [id for id in self.voters if id not in self.left or id in self.old]
        last = node_names([id for id in self.left if id not in self.old])
        also = "writes that were never acknowledged"
        if self.old and self.backup is None:
            also += ", and keys that were deleted since"
        return [
            *lines,
            f"  missing, if there was any: what {node_names(lost)} had acknowledged and {last} "
            "never got",
            f"  kept: all that {left} got, also {also}",
        ]

    @property
    def origins(self) -> tuple[Origin, ...]:
        """Return the abandoned cluster, and the clusters from which it was made."""
        known = [each.papers for each in self._admissions.values() if each.papers.cluster]
        if not known:
            return ()
        return Origin(known[0].cluster, self.identity.cluster, lost=True), *known[0].origins

    async def found(self, cluster: str, ids: tuple[int, ...], directory: Path) -> None:
        """Make the data of a new cluster in which every member holds the registers found."""
        nodes: list[Any] = [self.protocol.make(id, ids) for id in ids]
        for node in nodes:
            node.registers = Table()
            for key, value in self._registers.items():
                node.registers = node.registers.set(
                    key, _initial_register(self.protocol.name, value)
                )
        await bootstrap_registers(nodes, self.protocol, cluster, directory, self.origins)


class ApplyingOut(NullOut):
    """The `Out` of a node whose `service` executes the decided values."""

    def __init__(self, service: Application) -> None:
        self._service = service
        self.slot: Slot = 0

    def deliver(self, slot: Slot, value: bytes) -> None:
        """Execute `value`."""
        self._service.apply(slot, value)
        self.slot = slot


def _check_one_cluster(identities: Mapping[NodeId, tuple[Path, Identity]]) -> None:
    """Raise ValueError if the folders belong to several clusters, which may share a name."""
    found: dict[object, Path] = {}
    for folder, identity in identities.values():
        own = _read_identity(folder)
        proved = own is not None and own.settled and own.cluster
        found.setdefault((identity.cluster, identity.protocol, identity.version, proved), folder)
    names = {kind[:3] for kind in found if isinstance(kind, tuple)}
    if len(names) > 1 or len({kind[3] for kind in found if isinstance(kind, tuple)} - {b""}) > 1:
        raise ValueError(
            f"{' and '.join(map(str, found.values()))} are of different clusters: name the folders "
            "of one"
        )


def _read_identity(folder: Path) -> Papers | None:
    try:
        return papers.read(folder)
    except SnapshotError:  # its knowledge of others is lost, but its log may be sound
        return None


def _nodes_that_saw_newer(id: NodeId, admissions: Mapping[NodeId, Admission]) -> list[NodeId]:
    """Return the nodes whose data show that the disk of `id` has held more than this copy."""
    return [
        other
        for other, each in sorted(admissions.items())
        if (disk := dict(each.papers.known).get(id)) is not None and admissions[id].lacks(disk)
    ]


def _data_directories(folders: tuple[Path, ...]) -> list[Path]:
    """Return the folders of single nodes; a folder of `comitia up` holds several."""
    found = []
    for folder in folders:
        several = sorted(path.parent for path in folder.glob("n*/wal"))
        found += [folder] if (folder / "wal").is_dir() or not several else several
    return found


def _initial_members(folders: list[Path]) -> tuple[int, ...]:
    """Return the founding members of the cluster, as far as `folders` know them."""
    for folder in folders:
        known = papers.read(folder)
        if known is not None and known.founders:
            return tuple(id for id, _ in known.founders)
    places = [decode((folder / "book").read_bytes()) for folder in folders]
    return tuple(sorted({place.id for each in places for place in each if not place.gone}))


def _newest_values(nodes: list[Any]) -> dict[bytes, bytes]:
    """Return the newest value of each key in the registers of CASPaxos or ABD."""
    newest: dict[bytes, tuple[Any, bytes | None]] = {}
    for node in nodes:
        for key, register in node.registers.items():
            if isinstance(register, Tagged):
                found: tuple[Any, bytes | None] = register.timestamp, register.value
            elif key == CONFIGURATION_KEY:
                continue
            else:
                found = register.ballot, register.state.value
            if key not in newest or newest[key][0] < found[0]:
                newest[key] = found
    return {key: value for key, (_, value) in newest.items() if value is not None}


def _initial_register(protocol: str, value: bytes) -> Register | Tagged:
    """Return a register that holds `value` from the beginning."""
    if protocol == "caspaxos":
        return Register(INITIAL_BALLOT, INITIAL_BALLOT, State(value))
    return Tagged(Timestamp(1), value)
