"""Sends snapshots to peers that lag far behind.  Transfers are chunked, and can be resumed.

sender                              receiver
  OFFER(which, message)       ->
                              <-      PROGRESS(which, bytes that are here)
  CHUNK(which, offset, data)  ->      ... and a PROGRESS for each
                                      all here: checked, synced, renamed, handed over

A receiver that has caught up to the snapshot's slot by itself declines it at once, even in the
middle of a transfer.  It receives one snapshot at a time.

If members may be Byzantine, each piece has a Merkle proof (`comitia.node.storage.merkle`).  A
forged piece does no harm: verified pieces stay, and the next member that offers the same snapshot
continues from there.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO

import msgspec

from comitia.kernel import NodeId, Slot
from comitia.kernel.coverage_marks import mark
from comitia.kernel.message import Record
from comitia.node.storage import datadir
from comitia.node.storage.merkle import PIECE_BYTES, MerkleTree, verify_piece
from comitia.node.storage.snapshots import (
    SnapshotError,
    SnapshotId,
    open_complete,
    read_chunks,
    snapshot_path,
    to_sync,
)
from comitia.node.storage.wal import SEGMENT_BYTES
from comitia.node.transport import frames
from comitia.node.transport.frames import FrameError
from comitia.node.transport.links import PeerLinks
from comitia.system import disk
from comitia.system.fsync import sync, sync_directory
from comitia.system.io_thread import CLOSING_S, IOThread
from comitia.system.logging import Logger

WINDOW_BYTES = 1 << 20
"""The most bytes in flight to one peer, so that messages never wait long behind a snapshot."""
STALLED_S = 1.0
"""After this time without progress, a repeated offer asks where to continue."""

log = Logger("comitia.snapshots")


class Offer(Record):
    which: SnapshotId
    message: bytes


class Chunk(Record):
    which: SnapshotId
    offset: int
    data: bytes
    path: tuple[bytes, ...] = ()
    """The proof that it belongs to the snapshot, if members may be Byzantine."""


class Progress(Record):
    which: SnapshotId
    here: int


_encode = msgspec.msgpack.Encoder().encode
_offer = msgspec.msgpack.Decoder(Offer).decode
_chunk = msgspec.msgpack.Decoder(Chunk).decode
_progress = msgspec.msgpack.Decoder(Progress).decode


class OutgoingSnapshot:
    """The progress of a snapshot that is being sent to one peer."""

    def __init__(self, which: SnapshotId, message: bytes, fd: int, now_s: float) -> None:
        self.which, self.message, self.fd = which, message, fd
        self.tree: MerkleTree | None = None
        """The proofs of the pieces, if members may be Byzantine."""
        self.sent = self.acknowledged = 0
        self.asked = True
        self.progress_s = now_s
        self.newest = which.slot
        """The slot of the sender's newest snapshot, which may be later than the one being sent."""


class IncomingSnapshot:
    """The progress of a snapshot that is being received from one peer."""

    def __init__(self, offer: Offer, path: Path, digest: bytes, now_s: float) -> None:
        """Create the file at `path` that will receive the offered snapshot.

        In a Byzantine protocol, `digest` is the Merkle root against which each chunk is verified.
        In other protocols, `digest` is empty.
        """
        self.progress_s = now_s
        self.offer, self.path, self.digest = offer, path, digest
        self.fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o640)
        self.here = 0
        self.checking = self.stopped = False
        self.error: OSError | None = None
        """The error that prevented a part from becoming durable; the disk reports it only once."""

    def accepts(self, chunk: Chunk) -> bool:
        """Return whether `chunk` continues the snapshot exactly where the received bytes end.

        If members may be Byzantine, its Merkle proof must be valid too.
        """
        which, here = self.offer.which, self.here
        if chunk.offset != here or here + len(chunk.data) > which.size:
            return False
        return not self.digest or verify_piece(
            chunk.data, here, which.size, chunk.path, self.digest
        )


class SnapshotTransfers:
    """Sends snapshots to peers, and receives theirs."""

    def __init__(
        self,
        links: PeerLinks,
        directory: Path,
        arrived: Callable[[NodeId, bytes, Slot, bytes], None],
        expected: Callable[[NodeId, bytes], bytes | None] = lambda src, message: b"",
        here: Callable[[], Slot] = lambda: 0,
        needless: Callable[[NodeId, bytes], None] = lambda src, message: None,
        describes: Callable[[bytes, Slot], bool] = lambda message, slot: True,
        kinds: tuple[int, int, int] = (frames.OFFER, frames.CHUNK, frames.PROGRESS),
    ) -> None:
        """The host supplies these callbacks:

        - `arrived(src, message, slot, digest)` is called when a snapshot is complete; `accept`
          installs it.
        - `expected(src, message)` returns the digest that the snapshot must have, b"" for any, or
          None if the node does not want it.
        - `here()` returns the slot up to which this node needs no snapshot.
        - `needless(src, message)` is called for a declined offer, unless members may be Byzantine.
        - `describes(message, slot)` returns whether the message is about that slot.
        """
        self._offer_kind, self._chunk_kind, self._progress_kind = kinds
        self._describes = describes
        self._links, self._directory, self._arrived = links, directory, arrived
        self._expected, self._here, self._needless = expected, here, needless
        self._sending: dict[NodeId, OutgoingSnapshot] = {}
        self._receiving: dict[NodeId, IncomingSnapshot] = {}
        self._done: dict[NodeId, tuple[SnapshotId, bytes]] = {}  # with their digests
        self._tasks: set[asyncio.Task[None]] = set()
        self.files = IOThread("pieces of snapshots")
        self.checking = IOThread("whole snapshots")

    @property
    def receiving(self) -> bool:
        """Return whether a snapshot is arriving."""
        return bool(self._receiving)

    def send(self, to: NodeId, message: bytes, slot: Slot) -> None:
        """Begin to send the snapshot of `slot` to the peer `to`, together with the protocol's
        `message`.

        If a transfer to that peer is already in flight, it normally continues instead.  Raises
        SnapshotError, OSError.
        """
        now_s = asyncio.get_running_loop().time()
        sending = self._sending.get(to)
        if sending is not None:
            sending.newest = slot
            if sending.which.slot == slot and sending.message != message:
                sending.message = message  # the same snapshot, but the message of a later leader
            elif now_s - sending.progress_s < STALLED_S:
                return
            if sending.which.slot == slot or not self._is_unwanted(sending):
                self._send_offer(to, sending)
                return
            self._close(sending.fd)
            del self._sending[to]
        path = snapshot_path(self._directory, slot)
        which, fd = self.files.run_blocking(partial(open_complete, path, slot))
        sending = self._sending[to] = OutgoingSnapshot(which, message, fd, now_s)
        log.info("sending snapshot", node=to, slot=slot, bytes=which.size)
        if self._links.byzantine:
            self._begin(self._prove(to, sending, os.fdopen(os.dup(fd), "rb")))
        self._send_offer(to, sending)

    def fraction_sent(self, within_s: float) -> float | None:
        """Return how far the slowest outgoing transfer is, from 0 to 1; None if there is none.

        Only transfers to connected peers count, and only if they were active within `within_s`.
        """
        since_s = asyncio.get_running_loop().time() - within_s
        fractions = [
            each.acknowledged / each.which.size
            for peer, each in self._sending.items()
            if each.progress_s > since_s and peer in self._links.connected
        ]
        return min(fractions, default=None)

    def is_sending(self, to: NodeId, within_s: float) -> bool:
        """Return whether a transfer to the peer `to` was active within `within_s`."""
        since_s = asyncio.get_running_loop().time() - within_s
        return to in self._sending and self._sending[to].progress_s > since_s

    def stop_sending(self) -> None:
        """Abort all outgoing transfers; a later `send` begins anew, or where the peer has got."""
        for peer, sending in list(self._sending.items()):
            self._end(peer, sending)

    def _is_unwanted(self, sending: OutgoingSnapshot) -> bool:
        """Return whether the peer has not taken up the offer of the snapshot `sending`, so that a
        newer snapshot may be offered instead.

        A peer does not answer an offer if it is down, is receiving another snapshot, or cannot
        verify the offer's digest.
        """
        in_vain = self._links.byzantine or not sending.acknowledged
        return in_vain and self._is_ready(sending) and sending.asked

    def _begin(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _prove(self, to: NodeId, sending: OutgoingSnapshot, file: BinaryIO) -> None:
        """Build the Merkle tree of an outgoing snapshot in a thread, then offer the snapshot to the
        peer `to`.

        The tree supplies the proof that accompanies each chunk.
        """
        try:
            sending.tree = await self.checking.run_async(partial(_tree_of, file))
        except OSError as error:
            log.error("cannot send a snapshot", node=to, error=str(error))
            self._close(sending.fd)
            del self._sending[to]  # a later `send` tries again
        else:
            self._send_offer(to, sending)
            self._links.flush()

    def on_linked(self, peer: NodeId) -> None:
        """Handle a new connection to `peer`: if a snapshot is being sent to that peer, offer it
        again.

        Frames on the old connection may have been lost.
        """
        if (sending := self._sending.get(peer)) is not None:
            self._send_offer(peer, sending)

    def _is_ready(self, sending: OutgoingSnapshot) -> bool:
        """Return whether an outgoing snapshot can be offered to the peer.

        If members may be Byzantine, its Merkle tree must be built first.
        """
        return sending.tree is not None or not self._links.byzantine

    def _send_offer(self, to: NodeId, sending: OutgoingSnapshot) -> None:
        if not self._is_ready(sending):
            return  # `_prove` sends the offer when the tree is built
        sending.asked, sending.progress_s = True, asyncio.get_running_loop().time()
        self._links.send(to, self._offer_kind, _encode(Offer(sending.which, sending.message)))

    def on_frame(self, src: NodeId, kind: int, payload: bytes) -> None:
        """Handle an OFFER, CHUNK or PROGRESS.  Raises FrameError."""
        try:
            if kind == self._offer_kind:
                self._on_offer(src, _offer(payload))
            elif kind == self._chunk_kind:
                self._on_chunk(src, _chunk(payload))
            else:
                assert kind == self._progress_kind
                self._on_progress(src, _progress(payload))
        except msgspec.MsgspecError as error:
            raise FrameError(f"no frame of a snapshot: {error}") from error

    def _on_progress(self, src: NodeId, progress: Progress) -> None:
        sending = self._sending.get(src)
        if sending is None or sending.which != progress.which or not self._is_ready(sending):
            return
        if sending.asked:
            sending.asked, sending.sent = False, min(progress.here, sending.which.size)
        sending.acknowledged = max(0, min(progress.here, sending.sent))
        sending.progress_s = asyncio.get_running_loop().time()
        if progress.here > sending.which.size:  # the receiver has given it to its node
            needed = sending.acknowledged == sending.which.size
            self._end(src, sending)
            told = "snapshot sent" if needed else "snapshot not needed"
            log.info(told, node=src, slot=sending.which.slot)
            return
        if not progress.here and sending.newest > sending.which.slot:
            self._end(src, sending)  # the next `send` begins with the newest
            return
        while sending.sent < min(sending.acknowledged + WINDOW_BYTES, sending.which.size):
            try:
                data = self.files.run_blocking(
                    partial(os.pread, sending.fd, PIECE_BYTES, sending.sent)
                )
            except OSError as error:
                log.error("cannot send a snapshot", node=src, error=str(error))
                return  # a later offer asks where to continue
            path = () if sending.tree is None else sending.tree.path(sending.sent)
            chunk = Chunk(sending.which, sending.sent, data, path)
            if not data or not self._links.send(src, self._chunk_kind, _encode(chunk)):
                return
            sending.sent += len(data)

    def _end(self, to: NodeId, sending: OutgoingSnapshot) -> None:
        self._close(sending.fd)
        del self._sending[to]

    def _decline(self, src: NodeId, offer: Offer) -> None:
        """Notify the peer `src` that this node does not need the snapshot in `offer`, and abort any
        download from that peer.
        """
        receiving = self._receiving.get(src)
        if receiving is not None and not receiving.checking:
            self._abort(src, receiving)
        self._send_progress(src, offer.which, offer.which.size + 1)
        if not self._links.byzantine:
            self._needless(src, offer.message)

    def _is_busy(self, src: NodeId) -> bool:
        """Return whether a snapshot that this node needs is arriving from a member other than
        `src`.
        """
        now_s = asyncio.get_running_loop().time()
        return any(
            peer != src
            and (other.checking or now_s - other.progress_s < 2 * STALLED_S)
            and self._expected(peer, other.offer.message) is not None
            for peer, other in self._receiving.items()
        )

    def _on_offer(self, src: NodeId, offer: Offer) -> None:
        which = offer.which
        if which.slot <= self._here():
            self._decline(src, offer)
            return
        if not self._describes(offer.message, which.slot):
            return
        receiving = self._receiving.get(src)
        if receiving is not None and receiving.offer.which == which:
            receiving.offer = offer
            self._send_progress(src, which, receiving.here)
            return
        done, content = self._done.get(src, (None, b""))
        here = self._received(src, which.slot), snapshot_path(self._directory, which.slot)
        if done == which and any(path.exists() for path in here):
            self._hand_over(src, offer, content)
            return
        digest = self._expected(src, offer.message)
        if digest is None and not self._links.byzantine:
            self._decline(src, offer)
            return
        if digest is None or (receiving is not None and receiving.checking):
            return
        if not self._links.byzantine and self._is_busy(src):
            return  # it will offer it again
        if digest:
            for peer, begun in self._receiving.items():
                if begun.digest == digest:
                    self._resume_from(src, offer, peer, begun)
                    return
        if not self._has_room(which, src):
            return
        if receiving is not None:
            self._abort(src, receiving)
        if done is not None:
            del self._done[src]
            old = self._received(src, done.slot)
            self.files.submit(lambda: old.unlink(missing_ok=True))
        path = self._received(src, which.slot).with_suffix(datadir.RECEIVING_SUFFIX)
        now_s = asyncio.get_running_loop().time()
        try:
            self._receiving[src] = self.files.run_blocking(
                lambda: IncomingSnapshot(offer, path, digest, now_s)
            )
        except OSError as error:
            log.error("cannot receive a snapshot", node=src, error=str(error))
            return
        mark("transfer.begun")
        log.info("receiving snapshot", node=src, slot=which.slot, bytes=which.size)
        self._send_progress(src, which, 0)

    def _resume_from(
        self, src: NodeId, offer: Offer, peer: NodeId, begun: IncomingSnapshot
    ) -> None:
        """Switch the partial snapshot download `begun` from its old sender, `peer`, to the new
        sender `src`.

        Do nothing if all its bytes have arrived already.
        """
        if begun.checking:
            return
        del self._receiving[peer]
        if (other := self._receiving.get(src)) is not None:
            self._abort(src, other)
        begun.offer, self._receiving[src] = offer, begun
        self._send_progress(src, offer.which, begun.here)

    def _has_room(self, which: SnapshotId, src: NodeId) -> bool:
        """Return whether the snapshot `which`, offered by the peer `src`, fits on the disk.

        A sender that may be Byzantine could try to fill the disk, and gets only half of the space.
        """
        byzantine = self._links.byzantine
        if not byzantine and which.size < SEGMENT_BYTES:
            return True
        free = self.files.run_blocking(lambda: disk.free_bytes(self._directory.parent))
        for peer, other in self._receiving.items():
            if peer != src:
                free -= other.offer.which.size - other.here
        if which.size <= (free // 2 if byzantine else free - SEGMENT_BYTES):
            return True
        log.error("snapshot too large", node=src, slot=which.slot, bytes=which.size, free=free)
        return False

    def _send_progress(self, src: NodeId, which: SnapshotId, here: int) -> None:
        self._links.send(src, self._progress_kind, _encode(Progress(which, here)))

    def _on_chunk(self, src: NodeId, chunk: Chunk) -> None:
        receiving = self._receiving.get(src)
        if receiving is None or receiving.offer.which != chunk.which or receiving.checking:
            return
        if chunk.which.slot <= self._here():
            self._decline(src, receiving.offer)
            return
        receiving.progress_s = asyncio.get_running_loop().time()
        if not receiving.accepts(chunk):
            self._send_progress(src, chunk.which, receiving.here)
            return
        try:
            receiving.here += self.files.run_blocking(
                lambda: disk.pwrite(receiving.fd, chunk.data, chunk.offset)
            )
            if to_sync(chunk.offset, receiving.here - chunk.offset):
                self.checking.submit(partial(_sync, receiving, os.dup(receiving.fd)))
        except OSError as error:
            log.error("cannot receive a snapshot", node=src, error=str(error))
            self._abort(src, receiving)
            return
        self._send_progress(src, chunk.which, receiving.here)
        if receiving.here == chunk.which.size:
            receiving.checking = True
            self._begin(self._complete(src, receiving))

    async def _complete(self, src: NodeId, receiving: IncomingSnapshot) -> None:
        which = receiving.offer.which
        path = self._received(src, which.slot)
        try:
            await self.checking.run_async(lambda: _finish(receiving, path))
        except (OSError, SnapshotError) as error:
            log.error("snapshot dropped", node=src, slot=which.slot, error=str(error))
            self._abort(src, receiving)
            return
        self._close(receiving.fd)
        del self._receiving[src]
        self._done[src] = which, receiving.digest
        mark("transfer.received")
        log.info("snapshot received", node=src, slot=which.slot, bytes=which.size)
        self._hand_over(src, receiving.offer, receiving.digest)

    def _hand_over(self, src: NodeId, offer: Offer, digest: bytes) -> None:
        self._arrived(src, offer.message, offer.which.slot, digest)
        self._send_progress(src, offer.which, offer.which.size + 1)
        self._links.flush()

    def _received(self, src: NodeId, slot: Slot) -> Path:
        return self._directory / f"{slot:016x}-from-{src}{datadir.RECEIVED_SUFFIX}"

    def holds(self, src: NodeId, slot: Slot) -> bool:
        """Return whether the last snapshot fully received from `src` is that of `slot`, and so can
        still be installed.

        Such a snapshot is discarded when `src` begins to send another.
        """
        return src in self._done and self._done[src][0].slot == slot

    def accept(self, src: NodeId, slot: Slot) -> None:
        """Give the snapshot file received from `src` its final name.  Raises OSError.

        Call this only when the node installs the snapshot.  An earlier rename could overwrite a
        valid snapshot file with a forged one.
        """
        path = self._received(src, slot)

        def move() -> None:
            if path.exists():
                path.rename(snapshot_path(self._directory, slot))
                sync_directory(self._directory)

        self.files.run_blocking(move)

    def _abort(self, src: NodeId, receiving: IncomingSnapshot) -> None:
        self._close(receiving.fd)
        mark("transfer.aborted")
        self.files.submit(lambda: receiving.path.unlink(missing_ok=True))
        del self._receiving[src]

    def _close(self, fd: int) -> None:
        """Close `fd` on the I/O thread, after the work that is already queued there.

        Closing it at once would let the operating system reuse the descriptor number, and the
        queued reads or writes could then go to another file.
        """
        self.files.submit(partial(os.close, fd))

    async def close(self) -> None:
        """Abort all snapshot transfers, and close their files."""
        for receiving in self._receiving.values():
            receiving.stopped = True
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=2 * CLOSING_S)
        transfers: list[Any] = [*self._sending.values(), *self._receiving.values()]
        for transfer in transfers:
            self._close(transfer.fd)
        self._sending.clear()
        self._receiving.clear()
        self.files.drain()


def _tree_of(file: BinaryIO) -> MerkleTree:
    tree = MerkleTree()
    with file:
        while data := file.read(PIECE_BYTES):
            tree.add(data)
    tree.finish()
    return tree


def _sync(receiving: IncomingSnapshot, fd: int) -> None:
    """Sync a partly received snapshot file through `fd`, and close `fd`; store any error in
    `receiving.error`.

    `fd` is a duplicate descriptor, because aborting the transfer closes the original.
    """
    try:
        sync(fd)
    except OSError as error:
        receiving.error = error
    finally:
        os.close(fd)


def _finish(receiving: IncomingSnapshot, path: Path) -> None:
    sync(receiving.fd)
    if receiving.error is not None:
        raise receiving.error
    for _ in read_chunks(receiving.path):  # checks the whole file
        if receiving.stopped:
            raise SnapshotError("this node stops")
    receiving.path.rename(path)
