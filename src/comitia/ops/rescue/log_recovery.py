"""Recovers the knowledge of a cluster that has lost its majority, with its own protocol.

The newest remaining state runs in this process, beside copies of it that replace the lost members:
just enough for a majority of the voters.  The rules by which a new leader takes over then decide
all entries of this state, also those that may never have been acknowledged.

The result belongs into a new cluster: no other member remembers the promises made here by the
replacements.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from comitia.kernel import Node, NodeId, Protocol, Slot
from comitia.kernel.stable_state import StableCodec
from comitia.node.application import Application
from comitia.node.host import Host
from comitia.node.storage import backup_file
from comitia.node.storage.snapshots import extend
from comitia.node.transport.address_book import AddressEntry
from comitia.ops.bootstrap import (
    TIMEOUT_S,
    Bootstrap,
    BootstrapApplication,
    BootstrapError,
    write_stable_state,
)
from comitia.system.fsync import sync


class SurvivorApplication(BootstrapApplication):
    """The application of a member that has data: `service` executes the decided values."""

    def __init__(self, mark: bytes, service: Application) -> None:
        super().__init__(mark)
        self._service = service

    def apply(self, slot: Slot, value: bytes) -> None:
        """Execute `value`, unless it is the mark, after which there are no others."""
        super().apply(slot, value)
        if not self.marked:
            self._service.apply(slot, value)

    def snapshot(self) -> Iterator[bytes]:
        """Return the state."""
        return self._service.snapshot()

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Begin with a snapshot."""
        self._service.restore(chunks)

    def digest(self) -> bytes:
        """Return a digest that equal replicas share."""
        return self._service.digest()


class LogRecovery(Bootstrap):
    """A survivor and its replacements, until all decided values are known."""

    def __init__(
        self,
        protocol: Protocol,
        cluster: str,
        founders: tuple[NodeId, ...],
        survivor: Node,
        stand_ins: tuple[NodeId, ...],
        directory: Path,
        service: Callable[[], Application],
    ) -> None:
        """`directory`/n1/snapshots has a copy of the snapshots of `survivor`, if that is n1."""
        super().__init__(protocol, cluster, tuple(sorted({survivor.id, *stand_ins})), directory)
        self._founders_then, self._survivor = founders, survivor
        self._stand_ins, self._service = stand_ins, service

    async def copy(self, path: Path, mark: bytes) -> None:
        """Write a backup of the whole result to `path`, without its seal.

        Raises NotFounded, OSError, and the errors of reading the data.
        """
        await self._stand_in()
        try:
            await self._start(mark)
            async with asyncio.timeout(TIMEOUT_S):
                await self._decide(mark)
            host = next(host for host in self._hosts.values() if self._knows(host))
            with path.open("wb") as file:
                async for piece in backup_file.stream(host):
                    extend(file, piece)
                file.flush()
                sync(file.fileno())
        except TimeoutError as error:
            raise BootstrapError(
                f"those that are left did not come to an end in {TIMEOUT_S:.0f} s"
            ) from error
        finally:
            await self._close()

    async def _stand_in(self) -> None:
        survivor = self._survivor
        codec = StableCodec(type(survivor))
        nodes = [self._protocol.make(id, self._founders_then) for id in self._stand_ins]
        snapshots = self._directory / f"n{survivor.id}" / "snapshots"
        for node in nodes:
            codec.restore(node, codec.values(survivor))
            if snapshots.is_dir():
                shutil.copytree(snapshots, self._directory / f"n{node.id}" / "snapshots")
        await write_stable_state([survivor, *nodes], self._protocol, self._cluster, self._directory)

    def _decided(self) -> bool:
        return any(self._knows(host) for host in self._hosts.values())

    def _knows(self, host: Host) -> bool:
        application, view = host.application, host.view
        if not isinstance(application, SurvivorApplication):
            return False
        # If a pending change has removed the member, nobody tells it that the mark is decided.
        # Nothing but the mark comes after its removal: only one of the two may still be open here.
        removed = host.id not in (*view.voters, *view.learners)
        caught_up = host.applied == view.committed >= view.last - 1
        decided = any(founder.marked for founder in self._founders())
        return application.marked or (removed and caught_up and decided)

    def _host(self, id: NodeId, places: list[AddressEntry], mark: bytes) -> Host:
        node = self._protocol.make(id, self._founders_then)
        survives = id == self._survivor.id
        application = (
            SurvivorApplication(mark, self._service()) if survives else BootstrapApplication(mark)
        )
        return self._carry(node, places, application)
