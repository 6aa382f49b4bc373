"""The replica's part of a certified backup: all replicas copy and sign their state at one slot.

1. *prepare*: the operator announces the hash of a secret, the *challenge*.
2. *sign*: the operator reveals the secret, and each replica proposes it as a marker.  At the first
   such marker in the log, every prepared replica copies its state, and signs the copy's digest.
3. *download*: the operator fetches the copy of one replica; *release* deletes the copies.

No replica knows the secret before the second step.  So a Byzantine one can neither order the marker
before the others are prepared, nor before a write that was acknowledged earlier.  And its own
markers cost the others nothing.
"""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack
from functools import partial
from hashlib import blake2b
from typing import IO, TYPE_CHECKING

import msgspec

from comitia.kernel.request import MARKER_PREFIX, Propose
from comitia.node.admin.attestation import SignedStatement, StateDigest, StateStatement, attest
from comitia.node.storage.backup_file import BackupEncoder, BackupHeader
from comitia.node.storage.compaction import SnapshotBusy, StateCopy
from comitia.system import time
from comitia.system.io_thread import IOThread

if TYPE_CHECKING:
    from comitia.node.host import Host

PREPARE_S = 10.0
"""How long a replica waits for the end of a snapshot or of another backup."""
MARKER_S = 25.0
"""How long a prepared replica waits for the marker."""
KEEP_S = 3600.0
"""How long a replica keeps a copy that the operator has not released."""
MAX_COPIES = 3
POLL_S = 0.01
READ_BYTES = 1 << 20


class CertifyRequest(msgspec.Struct, kw_only=True):
    """The body of `POST /certify/STEP`."""

    challenge: bytes
    secret: bytes = b""
    download: bool = True
    """Whether to keep the copy; a comparison needs only its digest."""
    version: str = ""
    taken_ms: int = 0
    """With `version`, this comes from the operator, so that all replicas write the same header."""


def challenge_of(secret: bytes) -> bytes:
    """Return the hash that announces `secret`."""
    return blake2b(secret, digest_size=32, person=b"marker").digest()


class _Backup:
    """One backup at this replica, from its preparation to its release."""

    task: asyncio.Task[None]

    def __init__(self, request: CertifyRequest, copy: StateCopy) -> None:
        self.request, self.copy = request, copy
        self.captured: asyncio.Future[tuple[BackupHeader, Iterator[bytes]]] = asyncio.Future()
        self.finished = asyncio.Event()
        self.attestation: SignedStatement | None = None
        self.failure = "the backup was cancelled"
        self.file: IO[bytes] | None = None


class Certification:
    """Makes, signs and keeps the copies of one replica.  Its methods raise SnapshotBusy."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._backups: dict[bytes, _Backup] = {}
        self._thread = IOThread("certified backups")
        host.on_marker.append(self._on_marker)

    async def prepare(self, request: CertifyRequest) -> None:
        """Reserve the state for a copy, so that no snapshot is reading it at the marker."""
        if (reason := self._host.waiting) is not None:
            raise SnapshotBusy(reason)
        compaction, deadline_s = self._host.snapshots.compaction, time.monotonic() + PREPARE_S
        while compaction.reads_state and time.monotonic() < deadline_s:
            await asyncio.sleep(POLL_S)
        backup = _Backup(request, compaction.begin_copy())
        self.release(request.challenge)
        if len(self._backups) >= MAX_COPIES:
            self.release(next(iter(self._backups)))
        backup.task = asyncio.create_task(self._run(backup))
        self._backups[request.challenge] = backup

    async def sign(self, secret: bytes) -> SignedStatement:
        """Propose the marker, and return the signed description of the copy."""
        backup = self._find(challenge_of(secret))
        if not backup.captured.done():
            self._host.request(Propose(MARKER_PREFIX + secret))
        await backup.finished.wait()
        if backup.attestation is None:
            raise SnapshotBusy(backup.failure)
        return backup.attestation

    def download(self, challenge: bytes) -> AsyncIterator[bytes]:
        """Return the pieces of a signed copy."""
        backup = self._find(challenge)
        if backup.attestation is None or backup.file is None:
            raise SnapshotBusy("this replica has no complete copy")
        return self._read(backup.file)

    def release(self, challenge: bytes) -> None:
        """Cancel a backup, and delete its copy."""
        if (backup := self._backups.pop(challenge, None)) is not None:
            backup.task.cancel()
            self._finish(backup)

    def close(self) -> None:
        """Release all backups, because the node is stopping."""
        for challenge in list(self._backups):
            self.release(challenge)

    def _find(self, challenge: bytes) -> _Backup:
        if challenge not in self._backups:
            raise SnapshotBusy("this replica is not prepared, or has restarted")
        return self._backups[challenge]

    def _on_marker(self, secret: bytes) -> None:
        host, backup = self._host, self._backups.get(challenge_of(secret))
        if backup is None or backup.captured.done():
            return
        gate = host.links.gate
        header = BackupHeader(
            cluster=host.links.identity.cluster,
            protocol=host.protocol.name,
            version=backup.request.version,
            node=0,
            slot=host.applied,
            epoch=0,
            voters=host.view.voters,
            taken_ms=backup.request.taken_ms,
            cluster_id=b"" if gate is None else gate.admission.identity.cluster,
        )
        try:
            backup.captured.set_result((header, host.snapshots.compaction.capture(backup.copy)))
        except (SnapshotBusy, OSError) as error:
            backup.captured.set_exception(error)

    async def _run(self, backup: _Backup) -> None:
        with ExitStack() as cleanup:
            try:
                header, chunks = await asyncio.wait_for(backup.captured, MARKER_S)
                if backup.request.download:
                    directory = self._host.snapshots.compaction.directory
                    backup.file = cleanup.enter_context(
                        tempfile.TemporaryFile(dir=directory, buffering=0)
                    )
                backup.attestation = attest(self._host, await self._copy(backup, header, chunks))
            except TimeoutError:
                backup.failure = "no quorum answers, or this replica is far behind"
                return
            except (SnapshotBusy, OSError) as error:
                backup.failure = str(error)
                return
            finally:
                self._finish(backup)
            await asyncio.sleep(KEEP_S)

    def _finish(self, backup: _Backup) -> None:
        self._host.snapshots.compaction.end_copy(backup.copy)
        backup.finished.set()

    async def _copy(
        self, backup: _Backup, header: BackupHeader, chunks: Iterator[bytes]
    ) -> StateStatement:
        encoder, digest = BackupEncoder(), StateDigest()

        def write(data: bytes) -> None:
            while data and backup.file is not None:
                data = data[backup.file.write(data) :]

        def add(batch: list[bytes]) -> None:
            digest.add(batch)
            write(b"".join(map(encoder.frame, batch)))

        await self._thread.run_async(partial(write, encoder.begin(header)))
        async for batch in self._host.snapshots.compaction.read_copy(backup.copy, chunks):
            await self._thread.run_async(partial(add, batch))
        await self._thread.run_async(partial(write, encoder.end()))
        return StateStatement(backup.request.challenge, header, encoder.size, digest.finish())

    async def _read(self, file: IO[bytes]) -> AsyncIterator[bytes]:
        if file.closed:
            raise SnapshotBusy("the copy has expired")
        fd, offset = os.dup(file.fileno()), 0  # a download may outlast `KEEP_S`
        try:
            while piece := await self._thread.run_async(partial(os.pread, fd, READ_BYTES, offset)):
                offset += len(piece)
                yield piece
        finally:
            os.close(fd)
