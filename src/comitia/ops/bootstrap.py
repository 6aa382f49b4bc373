"""Makes the data of a new cluster whose machine begins in a given state instead of an empty one.

A log of any protocol describes the machine's way from its empty state, so no member can simply
begin elsewhere.  Here the members of the new cluster run for a moment in this process, decide one
value, the mark, and take the given state for its result: as a snapshot, behind which no log is
kept.  So every member that joins later is sent the snapshot, too.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path

from comitia.errors import Error
from comitia.kernel import Compact, Node, NodeId, Propose, Protocol, Request, Slot, Table
from comitia.kernel.admission import Disk, DiskIdentity, SourceCluster, cluster_id
from comitia.kernel.stable_state import StableCodec, Values
from comitia.node import clocks
from comitia.node.application import Application
from comitia.node.assembly import assemble
from comitia.node.host import Host
from comitia.node.storage import identity as papers
from comitia.node.storage.durable_state import Storage
from comitia.node.storage.snapshots import SnapshotWriter
from comitia.node.storage.wal_segment import Identity
from comitia.node.transport.address_book import AddressEntry
from comitia.system.addresses import Address

TIMEOUT_S = 120.0
POLL_S = 0.01
KEYS_PER_RECORD = 10_000
"""The number of keys written at once."""


class BootstrapError(Error):
    """The members reached no agreement; their files are useless."""


class BootstrapApplication(Application):
    """The application of a member during the founding: it waits for the mark."""

    def __init__(self, mark: bytes) -> None:
        super().__init__()
        self._mark = mark
        self.marked = False
        self.refusals = 0

    def apply(self, slot: Slot, value: bytes) -> None:
        """Note that the mark is decided."""
        self.marked = self.marked or value == self._mark

    def refused(self, request: Request, reason: str) -> None:
        """The mark was refused, and may be proposed again."""
        self.refusals += 1

    def restore(self, chunks: Iterable[bytes]) -> None:
        """A member was behind, and received another's snapshot, which includes the mark."""
        self.marked = True


class Bootstrap:
    """The founding of one new cluster."""

    def __init__(
        self, protocol: Protocol, cluster: str, ids: tuple[NodeId, ...], directory: Path
    ) -> None:
        """The data of member 1 will be in `directory`/n1, and so on."""
        self._protocol, self._cluster = protocol, cluster
        self._ids, self._directory = ids, directory
        self._hosts: dict[NodeId, Host] = {}

    async def run(
        self,
        state: Callable[[], Iterator[bytes]],
        mark: bytes,
        origins: tuple[SourceCluster, ...] = (),
    ) -> None:
        """Make the data; every call of `state` yields the chunks of the initial state, which is
        that of the clusters `origins`.

        Raises NotFounded, OSError, and the exceptions of `state`.
        """
        try:
            await self._start(mark)
            async with asyncio.timeout(TIMEOUT_S):
                await self._decide(mark)
                hosts = self._hosts.values()
                written = await asyncio.gather(*(self._write(host, state) for host in hosts))
                # A member that has dropped the earlier log would receive it again from one that has
                # not.
                await asyncio.gather(*(host.links.close() for host in hosts))
                await asyncio.gather(*map(self._begin, hosts, written))
        except TimeoutError as error:
            raise BootstrapError(
                f"the new members agreed on nothing in {TIMEOUT_S:.0f} s"
            ) from error
        finally:
            await self._close()
        write_identities(self._directory, self._cluster, self._ids, origins)

    async def _close(self) -> None:
        for id, host in self._hosts.items():
            await host.close()
            for spare in (self._directory / f"n{id}" / "wal").glob("spare*"):
                spare.unlink()  # 32 MiB of zeros, which would have to be copied
            (self._directory / f"n{id}" / clocks.NAME).unlink(missing_ok=True)  # local time

    async def _start(self, mark: bytes) -> None:
        sockets: dict[NodeId, socket.socket] = {}
        try:
            for id in self._ids:
                sockets[id] = socket.create_server(("127.0.0.1", 0))
            places = [
                AddressEntry(id, Address("127.0.0.1", sock.getsockname()[1]))
                for id, sock in sockets.items()
            ]
            for id in self._ids:
                host = self._hosts[id] = self._host(id, places, mark)
                await host.start(sockets[id])
                del sockets[id]  # the host closes it from here on
        finally:
            for sock in sockets.values():
                sock.close()

    def _host(self, id: NodeId, places: list[AddressEntry], mark: bytes) -> Host:
        node = self._protocol.make(id, self._ids)
        return self._carry(node, places, BootstrapApplication(mark))

    def _carry(self, node: Node, places: list[AddressEntry], application: Application) -> Host:
        directory = self._directory / f"n{node.id}"
        return assemble(node, self._protocol, self._cluster, directory, places, application)

    async def _decide(self, mark: bytes) -> None:
        asked, refused = None, 0  # asked once: a second mark might be decided behind the snapshot
        while not self._decided():
            leader = self._leader()
            if refused < (refused := sum(founder.refusals for founder in self._founders())):
                asked = None
            if leader is not None and (asked is None or self._fell(leader, asked)):
                asked = leader.view.epoch
                leader.request(Propose(mark))
            await self._pause()

    def _fell(self, leader: Host, asked: int) -> bool:
        """Return whether the mark was lost with the leader of epoch `asked`.

        A later leader that has decided everything it found, but not the mark, proves this.
        """
        view, founder = leader.view, leader.application
        marked = isinstance(founder, BootstrapApplication) and founder.marked
        return view.epoch > asked and not marked and leader.applied == view.committed == view.last

    def _decided(self) -> bool:
        return all(founder.marked for founder in self._founders())

    def _founders(self) -> list[BootstrapApplication]:
        applications = [host.application for host in self._hosts.values()]
        return [founder for founder in applications if isinstance(founder, BootstrapApplication)]

    def _leader(self) -> Host | None:
        """Return the member that all consider the leader, if it runs here.

        A member that a change has removed is not asked: nobody tells it of a new leader.
        """
        views = [host.view for host in self._hosts.values()]
        members = max(views, key=lambda view: (view.epoch, view.committed)).voters
        leaders = {host.view.leader for id, host in self._hosts.items() if id in members}
        leader = leaders.pop() if len(leaders) == 1 else None
        return None if leader is None else self._hosts.get(leader)

    async def _write(self, host: Host, state: Callable[[], Iterator[bytes]]) -> Compact:
        """Give `host` the initial state, and return the request to write it."""
        slot = host.applied
        writer = SnapshotWriter(self._directory / f"n{host.id}" / "snapshots", slot)
        await asyncio.to_thread(_write, writer, state())
        return Compact(slot, trailing=False, digest=writer.digest)

    async def _begin(self, host: Host, written: Compact) -> None:
        """Let `host` begin with that state, and drop everything earlier."""
        host.request(written)
        while host.snapshot_slot < written.slot or host.storage.rewriting or host.storage.in_flight:
            await self._pause()

    async def _pause(self) -> None:
        """Let the members work.  Raises the exception that stopped one of them."""
        await asyncio.sleep(POLL_S)
        for host in self._hosts.values():
            if host.failure.done():
                host.failure.result()
            if host.storage.full or host.storage.low is not None:
                raise BootstrapError(host.storage.stuck or host.storage.low)


def write_identities(
    directory: Path, cluster: str, ids: Collection[NodeId], origins: tuple[SourceCluster, ...] = ()
) -> None:
    """Introduce the members' disks to each other: founders have met.  Raises OSError."""
    disks = tuple((id, os.urandom(16)) for id in ids)
    for id, disk in disks:
        others = tuple((other, Disk(its)) for other, its in disks if other != id)
        id_of_cluster = cluster_id(cluster, disks)
        founded = DiskIdentity(disk, id_of_cluster, founders=disks, known=others, origins=origins)
        papers.write(directory / f"n{id}", founded)


async def bootstrap_registers(
    nodes: Collection[Node],
    protocol: Protocol,
    cluster: str,
    directory: Path,
    origins: tuple[SourceCluster, ...] = (),
) -> None:
    """Make the data of a cluster without a log, whose members begin as `nodes`.

    Raises NotFounded, OSError.
    """
    await write_stable_state(nodes, protocol, cluster, directory)
    write_identities(directory, cluster, [node.id for node in nodes], origins)


def _partial_states(values: Values) -> Iterator[Values]:
    """Yield states that lead to `values`: no record holds too many keys of a table."""
    state: Values = tuple(Table() if isinstance(value, Table) else value for value in values)
    yield state
    for index, value in enumerate(values):
        if isinstance(value, Table):
            keys = value.keys()
            for at in range(0, len(keys), KEYS_PER_RECORD):
                some = [(key, value[key]) for key in keys[at : at + KEYS_PER_RECORD]]
                state = (*state[:index], state[index].apply((), some), *state[index + 1 :])
                yield state


async def write_stable_state(
    nodes: Collection[Node], protocol: Protocol, cluster: str, directory: Path
) -> None:
    """Write the stable attributes of `nodes`, each to its own folder in `directory`.

    Raises NotFounded, OSError.
    """
    for node in nodes:
        codec = StableCodec(type(node))
        identity = Identity(cluster, node.id, protocol.name, protocol.codec.version)
        storage = Storage(directory / f"n{node.id}", identity, codec)
        try:
            storage.recover()
            for values in _partial_states(codec.values(node)):
                storage.commit(values, lambda: None)
                async with asyncio.timeout(TIMEOUT_S):
                    while storage.in_flight:
                        if storage.full:
                            raise BootstrapError(storage.stuck)
                        await asyncio.sleep(POLL_S)
        finally:
            storage.close()


def _write(writer: SnapshotWriter, chunks: Iterator[bytes]) -> None:
    try:
        for chunk in filter(None, chunks):
            writer.add(chunk)
        writer.finish()
    except BaseException:
        writer.abandon()
        raise
