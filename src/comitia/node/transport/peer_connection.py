"""One TCP connection with a peer: a handshake, then frames.  Invalid input closes the
connection.
"""

from __future__ import annotations

import asyncio
import socket
from collections import deque
from collections.abc import Callable
from typing import Protocol, cast

from comitia.kernel import NodeId
from comitia.node.storage.wal_segment import Identity
from comitia.node.transport import frames, handshake
from comitia.node.transport.frames import FrameError, FrameReader
from comitia.node.transport.handshake import Handshake, HandshakeError
from comitia.node.transport.throttle import Throttle
from comitia.system.logging import Logger

HANDSHAKE_TIMEOUT_S = 5.0
"""How long the other side may take to identify itself."""
MAX_UNIDENTIFIED = 64
"""The most connections whose other side is still unidentified."""
SILENCE_TIMEOUT_S = 5.0
"""A peer that gives no sign of life for this long is dialled again."""
KEEPALIVE_INTERVAL_S = 0.1
"""How often a peer gives a sign of life while a large message delays its answers to pings."""
PING_BYTES = 8
"""A ping holds its sender's time in microseconds, and the pong repeats it."""
MAX_REASON_BYTES, MAX_NAME_BYTES = 500, 100
"""The reason of a refusal and the name of a successor are cut to these lengths."""

RelayHandler = Callable[[bytes, asyncio.Transport], str | None]
"""Takes over a connection that began with this RELAY frame, or returns the reason to refuse it."""

log = Logger("comitia.links")


class ConnectionOwner(Protocol):
    """What a connection needs from `PeerLinks`: checks of the handshake, and callbacks."""

    identity: Identity
    nonce: bytes
    unidentified: dict[InboundConnection, None]
    bad_bytes: int
    closed: bool
    on_relay: RelayHandler | None

    def encode_handshake(self, to: NodeId, nonce: bytes) -> bytes:
        """Return this node's encoded handshake for the peer `to`."""

    def check_hello(self, src: NodeId, hello: Handshake) -> str | None:
        """Check the handshake `hello` of a connection from `src`; return the reason to refuse it,
        or None.
        """

    def check_predecessor(self, hello: Handshake, address: object) -> tuple[str, str] | None:
        """Check whether the handshake `hello` comes from a node of the old cluster from which this
        cluster was restored.

        If so, return (reason for refusing the node, name); otherwise return None.  The name is
        normally empty.  If the operator has declared the old cluster lost, it is this cluster's
        name, which is sent to the old node to make it stop serving.
        """

    def on_caller(self, hello: Handshake) -> str | None:
        """Called with the handshake of an authenticated node, whichever ID it has dialled; may
        return a reason to refuse it.
        """

    def on_successor(self, peer: NodeId, name: str) -> None:
        """Called when the node at the address of `peer` says that this cluster is obsolete: the
        cluster `name` was restored from its data, and has replaced it.
        """

    def authentication_error(self, hello: Handshake, transport: asyncio.Transport) -> str | None:
        """Check that the other end of `transport` is authenticated as the node that its handshake
        `hello` claims to be.

        Return None if it is, and otherwise the reason to refuse it.
        """

    def on_inbound(self, src: NodeId, inbound: InboundConnection, hello: Handshake) -> None:
        """Called when the peer `src` has connected to this node, and this node has accepted its
        handshake `hello`.
        """

    def on_inbound_lost(self, src: NodeId, inbound: InboundConnection) -> None:
        """Called when a connection that `src` had dialled is closed."""

    def on_frame(self, src: NodeId, kind: int, payload: bytes) -> None:
        """Handle a frame from `src`."""

    def on_welcome(self, peer: NodeId, welcome: Handshake) -> None:
        """Called when `peer` has accepted this node's handshake, so that frames can now be sent to
        it.
        """

    def on_refusing(self, src: NodeId, address: object, reason: str) -> None:
        """Called when this node has refused a connection that claims to come from `src`."""

    def on_refused(self, peer: NodeId, reason: str) -> None:
        """Called when `peer` has refused this node."""

    def on_pong(self, peer: NodeId, rtt_s: float) -> None:
        """Called with the round-trip time when `peer` has answered a ping."""

    def report(self) -> bytes:
        """Return the encoded status report that this node sends to its peers."""


class PeerConnection(asyncio.Protocol):
    """A connection to a peer that buffers outgoing frames until `flush` writes them together."""

    def __init__(self, links: ConnectionOwner, throttle: Throttle | None = None) -> None:
        """With a `throttle`, the peer may be Byzantine."""
        self._links, self._throttle = links, throttle
        self.src: NodeId | None = None
        """The node at the other end, once that is known."""
        self.last_received_s = 0.0
        self._reader = FrameReader()
        self._unhandled: deque[tuple[int, bytes]] = deque()
        self._is_paused = self._is_throttled = False
        self.transport: asyncio.Transport | None = None
        self.ready = False
        """Whether the other side accepts frames."""
        self.unsent_frames: list[bytes] = []
        self.unsent_bytes = 0
        self._loop = asyncio.get_running_loop()

    def data_received(self, data: bytes) -> None:
        self.last_received_s = self._loop.time()
        if self._throttle is not None and self.src is not None:
            self._throttle.advance()
            self._throttle.bytes.charge(self.src, len(data))
        self._read(data)

    def _read(self, data: bytes) -> None:
        """Handle the frames that have arrived, until the peer must wait."""
        assert self.transport is not None
        unhandled, throttle = self._unhandled, self._throttle
        try:
            unhandled += self._reader.feed(data)
            while unhandled and not self._is_throttled:
                self._on_frame(*unhandled.popleft())
                if throttle is not None:
                    self._charge(throttle, 1)
            if throttle is not None and self._reader.unfinished:
                self._charge(throttle, 0)
        except (FrameError, HandshakeError) as error:
            self._links.bad_bytes += 1
            peer = self.transport.get_extra_info("peername")
            reason = str(error)[:MAX_REASON_BYTES]  # it may quote the frame
            log.warning("connection closed", peer=peer, node=self.src, reason=reason)
            self.close()

    def _on_frame(self, kind: int, payload: bytes) -> None:
        """Handle one frame.  Raises FrameError and HandshakeError."""
        raise NotImplementedError

    def _charge(self, throttle: Throttle, frame_count: int) -> None:
        if self.src is None:
            return
        throttle.frames.charge(self.src, frame_count)
        if not self._is_throttled and throttle.holds_back(self.src):
            self._is_throttled = True
            self._update_reading()
            throttle.wait(self.src, self._end_throttling)

    def _end_throttling(self) -> None:
        assert self.transport is not None
        self._is_throttled = False
        if not self.transport.is_closing():
            self.last_received_s = self._loop.time()  # the silence was not the peer's
            try:
                self._read(b"")
            finally:
                self._update_reading()

    def pause(self, paused: bool) -> None:
        """Pause reading from the connection if `paused` is true; otherwise resume it."""
        self._is_paused = paused
        self._update_reading()

    def _update_reading(self) -> None:
        assert self.transport is not None
        if self.transport.is_closing():
            return
        if not self._is_paused and not self._is_throttled:
            self.transport.resume_reading()
        elif self.transport.is_reading():
            self.transport.pause_reading()

    def _write_unless_full(self, data: bytes, most_buffered: int) -> None:
        """Write a ping, a pong or a report, which must not pile up if the peer reads nothing."""
        assert self.transport is not None
        if not self.transport.is_closing() and self.buffered_bytes() <= most_buffered:
            self.transport.write(data)

    def buffered_bytes(self) -> int:
        """Return the number of bytes in the asyncio transport's write buffer.

        Frames that have not been passed to the transport by `flush` yet are not counted.
        """
        return 0 if self.transport is None else self.transport.get_write_buffer_size()

    def flush(self) -> None:
        """Write all buffered frames with a single call."""
        assert self.transport is not None
        data = (
            self.unsent_frames[0] if len(self.unsent_frames) == 1 else b"".join(self.unsent_frames)
        )
        self.unsent_frames.clear()
        self.unsent_bytes = 0
        if not self.transport.is_closing():
            self.transport.write(data)

    def close(self) -> None:
        """Abort the connection, and discard the frames that wait."""
        self._unhandled.clear()
        if self.transport is not None:
            self.transport.abort()


class InboundConnection(PeerConnection):
    """A connection that a peer dialled: handshake first, then its frames.

    Answers to a client use the same connection, because nodes do not dial clients.
    """

    def __init__(self, links: ConnectionOwner, throttle: Throttle | None = None) -> None:
        super().__init__(links, throttle)
        self._handshake_timer: asyncio.TimerHandle | None = None
        self.nonce = b""
        self.disk: bytes | None = None
        """The disk id of the peer; None if its version has no disk identities."""
        self.partial_frame_s = self._keepalive_sent_s = 0.0
        """When data last arrived that left a frame incomplete."""
        self._last_pong = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports do not inherit from asyncio's.
        self.transport = transport = cast(asyncio.Transport, transport)
        if self._links.closed:  # the loop accepted it just before
            transport.abort()
            return
        no_delay(transport)
        unidentified = self._links.unidentified
        if len(unidentified) >= MAX_UNIDENTIFIED:  # real peers greet at once: drop the oldest
            oldest = next(iter(unidentified))
            del unidentified[oldest]
            oldest.close()
        unidentified[self] = None
        self._handshake_timer = self._loop.call_later(HANDSHAKE_TIMEOUT_S, transport.abort)

    def connection_lost(self, error: Exception | None) -> None:
        self._end_handshake()
        if self.src is not None:
            self._links.on_inbound_lost(self.src, self)

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        if self.src is not None:
            self._send_keepalive()

    def _on_frame(self, kind: int, payload: bytes) -> None:
        assert self.transport is not None
        if self.transport.is_closing():
            self._unhandled.clear()
        elif self.src is None and kind == frames.RELAY:
            self._unhandled.clear()
            self._on_relay(payload)
        elif self.src is None:
            self._on_hello(kind, payload)
        elif kind == frames.PING:
            self._last_pong = frames.frame(frames.PONG, payload[:PING_BYTES])
            self._write_unless_full(self._last_pong, frames.HANDSHAKE_LIMIT)
        else:
            self._links.on_frame(self.src, kind, payload)

    def _send_keepalive(self) -> None:
        """While a large frame is arriving, resend the last pong at intervals as a keepalive.

        The peer's pings are queued behind the large frame and get no answer, so the peer would
        otherwise consider the connection dead.
        """
        if not self._reader.unfinished:
            self._keepalive_sent_s = self.last_received_s
            return
        self.partial_frame_s = self.last_received_s
        if self.last_received_s - self._keepalive_sent_s > KEEPALIVE_INTERVAL_S:
            self._keepalive_sent_s = self.last_received_s
            self._write_unless_full(self._last_pong, frames.HANDSHAKE_LIMIT)

    def _on_relay(self, payload: bytes) -> None:
        assert self.transport is not None
        reason: str | None = "it takes no requests of operators from its peers"
        if self._links.on_relay is not None:
            reason = self._links.on_relay(payload, self.transport)
        if reason is None:
            self._end_handshake()
        else:
            self._refuse(reason)

    def _refuse(self, reason: str) -> None:
        assert self.transport is not None
        self.transport.write(frames.frame(frames.REFUSED, reason.encode()))
        self.transport.close()

    def _end_handshake(self) -> None:
        self._links.unidentified.pop(self, None)
        if self._handshake_timer is not None:
            self._handshake_timer.cancel()

    @property
    def origin(self) -> str:
        """The IP address from which the peer has dialled; empty if it has hung up at once."""
        assert self.transport is not None
        address = self.transport.get_extra_info("peername")
        return str(address[0]) if address else ""

    def _on_hello(self, kind: int, payload: bytes) -> None:
        assert self.transport is not None
        if kind != frames.HELLO:
            raise FrameError(f"a frame of kind {kind} before the handshake")
        hello = handshake.decode(payload)
        address = self.transport.get_extra_info("peername")
        origin = self._links.check_predecessor(hello, address)
        if origin is not None and origin[1] and hello.supports_successor:
            self.transport.write(frames.frame(frames.SUCCESSOR, origin[1].encode()))
        unauthenticated = self._links.authentication_error(hello, self.transport)
        # Before `objection`: the caller may ask for an ID that went with a lost disk.
        reason = self._links.on_caller(hello) if unauthenticated is None else None
        reason = origin[0] if origin else reason or handshake.objection(hello, self._links.identity)
        reason = reason or unauthenticated or self._links.check_hello(hello.identity.node, hello)
        if reason is not None:
            self._links.on_refusing(hello.identity.node, address, reason)
            self._refuse(reason)
            return
        self.src, self.nonce = hello.identity.node, hello.nonce
        self.disk = handshake.disk_of(hello)
        self._reader.limit = frames.LIMIT if self.src > 0 else frames.CLIENT_LIMIT
        self._end_handshake()
        welcome = self._links.encode_handshake(self.src, hello.nonce)
        self.transport.write(frames.frame(frames.WELCOME, welcome))
        self.ready = self.src < 0
        self._links.on_inbound(self.src, self, hello)


class OutboundConnection(PeerConnection):
    """A connection that this node dialled, on which it sends to one peer."""

    def __init__(
        self, links: ConnectionOwner, peer: NodeId, throttle: Throttle | None = None
    ) -> None:
        super().__init__(links, throttle)
        self.src = self._peer = peer
        self.welcomed = self.answered = False
        """Whether the peer accepts this node's identity; whether it has said anything at all."""
        self.supports_reports = False
        """Whether the peer understands reports."""
        self.relays = False
        """Whether the peer takes operators' requests on its peer port."""
        self.lost: asyncio.Future[None] = self._loop.create_future()
        self.last_received_s = self._pinged_s = self._loop.time()
        self.last_keepalive_s = 0.0
        """When the peer last said that a large message was still arriving."""
        self._last_pong = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports do not inherit from asyncio's.
        self.transport = transport = cast(asyncio.Transport, transport)
        no_delay(transport)
        transport.write(
            frames.frame(frames.HELLO, self._links.encode_handshake(self._peer, self._links.nonce))
        )

    def connection_lost(self, error: Exception | None) -> None:
        self.ready = False
        if not self.lost.done():
            self.lost.set_result(None)

    def _on_frame(self, kind: int, payload: bytes) -> None:
        self.answered = True
        if kind == frames.PONG and len(payload) == PING_BYTES:
            pinged_s = int.from_bytes(payload, "big") / 1e6
            if payload == self._last_pong:
                self.last_keepalive_s = self.last_received_s
            # Otherwise the ping has waited behind a large message.
            elif self.last_keepalive_s < pinged_s:
                self._links.on_pong(self._peer, self.last_received_s - pinged_s)
            self._last_pong = payload
        elif kind == frames.WELCOME and not self.ready:
            welcome = handshake.decode(payload)
            if welcome.identity.node != self._peer or welcome.nonce != self._links.nonce:
                raise HandshakeError(f"n{welcome.identity.node} answered in place of n{self._peer}")
            assert self.transport is not None
            if (reason := self._links.authentication_error(welcome, self.transport)) is not None:
                raise HandshakeError(reason)
            self.ready = self.welcomed = True
            self.supports_reports, self.relays = welcome.report is not None, welcome.relays
            if self._links.identity.node < 0:  # only a client gets more than pongs here
                self._reader.limit = frames.LIMIT
            # Ping before any message, so that the peer has a pong to repeat during a large one.
            self.ping(self._links.report())
            self._links.on_welcome(self._peer, welcome)
        elif kind == frames.REFUSED:
            reason = payload[:MAX_REASON_BYTES].decode(errors="replace")
            self._links.on_refused(self._peer, reason)
            self.close()
        elif kind == frames.SUCCESSOR:
            self._links.on_successor(self._peer, payload[:MAX_NAME_BYTES].decode(errors="replace"))
        elif kind == frames.APPLICATION and self.ready and self._links.identity.node < 0:
            self._links.on_frame(self._peer, kind, payload)
        else:
            raise FrameError(f"an answer of kind {kind}")

    @property
    def hung_up(self) -> bool:
        """Whether the peer has closed the connection after the TLS handshake without sending
        anything.
        """
        silent_s = self._loop.time() - self.last_received_s
        return self.lost.done() and not self.answered and silent_s < SILENCE_TIMEOUT_S

    def ping(self, report: bytes) -> None:
        """Send the peer a ping, together with this node's status `report`.

        If the peer has been silent for `SILENCE_TIMEOUT_S` seconds, abort the connection instead.
        """
        assert self.transport is not None
        now_s = self._loop.time()
        # This node was stalled, and sent no pings.
        if now_s - self._pinged_s > SILENCE_TIMEOUT_S / 2:
            self.last_received_s = now_s
        self._pinged_s = now_s
        if now_s - self.last_received_s > SILENCE_TIMEOUT_S:
            self.transport.abort()
        elif self.ready:
            ping = frames.frame(frames.PING, int(now_s * 1e6).to_bytes(PING_BYTES, "big"))
            report_frame = frames.frame(frames.REPORT, report) if self.supports_reports else b""
            self._write_unless_full(ping + report_frame, frames.LIMIT)  # they wake the peer once

    def send_report(self) -> None:
        """Send this node's status report to the peer, if the peer's version supports reports."""
        if self.ready and self.supports_reports and self.transport is not None:
            self._write_unless_full(frames.frame(frames.REPORT, self._links.report()), frames.LIMIT)


def no_delay(transport: asyncio.Transport) -> None:
    """Set TCP_NODELAY, to send small frames at once, and SO_KEEPALIVE, to detect dead peers."""
    sock = transport.get_extra_info("socket")
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
