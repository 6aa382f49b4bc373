"""One client of a port: when its input is read, when it has to wait, and how it leaves.

All input that a client has sent by its turn is handled together, or a slice of it if the member is
busy.  Nothing more is taken until that is answered.  This single rule keeps commands and replies in
order and limits the commands that a client can have under way.

A front door derives its connection from this one.  Its `take` receives bytes.  It sets `busy` while
an answer is due, and calls `proceed` once it has written that answer.  If it keeps bytes of its
own, it adds them to `unfinished` or `unread`, and tells that pool of `port.budget` when they grow.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from typing import Any, Protocol, cast

from comitia.node.flow_control import FlowControl
from comitia.service.client_budget import ClientBudget
from comitia.service.input_scheduler import BULK

BACKLOG = 256 << 10
"""The bytes that a client may send ahead of its replies before the port stops reading; but see
`ClientConnection.pipelines`.
"""
UNREAD = 32 << 20
"""The bytes of unrequested messages that may wait for a client to read them."""
BUDGETED_BYTES = 16 << 10
"""A connection that holds more bytes than this counts for the member's budget."""
LINGER_S = 1.0
"""How long a client may take, at the end, to read its last replies and disconnect."""


class ListenerAPI(Protocol):
    """The interface of a port for its connections: see `comitia.service.listener`."""

    @property
    def intake(self) -> FlowControl:
        """Return the commands that clients have under way."""

    @property
    def budget(self) -> ClientBudget:
        """Return the files and memory that all clients of the member share."""

    @property
    def strangers(self) -> Mapping[int, Any]:
        """Return the clients that have yet to authenticate, by number."""

    def welcome(self, connection: Any, transport: asyncio.Transport) -> None:
        """A client has connected."""

    def goodbye(self, connection: Any) -> None:
        """A client has gone."""

    def stalled(self, connection: Any) -> None:
        """`connection` has input, and waits for its turn."""


class ClientConnection(asyncio.Protocol):
    """The state of a client in the event loop."""

    # Between two requests of a client, the kernel and other clients displace its state from the
    # processor's caches.  So the fields that every request reads are slots of one object.
    __slots__ = (
        "__weakref__", "_backlog", "_choked", "_cut", "_deferred", "_ended", "_kept", "_paused",
        "_taking", "_transport", "address", "busy", "closing", "id", "intake", "last_s",
        "local_address", "port", "since_s",
    )  # fmt: skip

    def __init__(self, port: ListenerAPI) -> None:
        self.port = port
        self.id = 0
        self.intake: FlowControl = port.intake
        """While it is `full`, the client waits for its turn: see
        `comitia.service.input_scheduler`."""
        self.address = self.local_address = ""
        self.since_s = self.last_s = 0.0
        """The time when the client connected, and when it last sent data."""
        self.closing = False
        """Whether the connection takes no more commands, and ends once all replies are written."""
        self.busy = False
        """Whether an answer is due."""
        self._transport: asyncio.Transport | None = None
        self._choked = False  # the client does not read its replies
        self._deferred = False  # it is only choked until the scheduler lets it write
        self._paused = False  # the port does not read from the client
        self._ended = False  # the client will send no more, but may still read
        self._cut = False  # it sent more than the port will take
        self._taking = False  # `take` may call `proceed`, which then leaves the next slice alone
        self._backlog: list[bytes] = []
        self._kept = 0  # bytes in `_backlog`

    # -- for each front door --

    def take(self, data: bytes) -> None:
        """Begin to handle the client's input: part of a command, or many."""
        raise NotImplementedError

    def resume(self) -> bool:
        """Continue with input that was taken and not begun; return whether there was any."""
        return False

    @property
    def lacks(self) -> bool:
        """Return whether some input will get no answer, because the connection ends."""
        return False

    @property
    def unfinished(self) -> int:
        """Return the bytes of input that the connection holds and has not handed in."""
        return self._kept

    @property
    def unread(self) -> int:
        """Return the bytes of output that the connection holds until its client reads."""
        return 0 if self._transport is None else self._transport.get_write_buffer_size()

    @property
    def stranger(self) -> bool:
        """Return whether the client has yet to authenticate."""
        return self.id in self.port.strangers

    @property
    def pipelines(self) -> bool:
        """Return whether the client may send all its requests before it reads the first reply."""
        return False

    def flush(self) -> None:
        """Write replies that have waited for the client to read."""

    def left(self) -> None:
        """The client has gone, or will send no more: cancel everything it waits for."""

    # -- the transport's side --

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.port.welcome(self, self._transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport, self.closing = None, True
        self._backlog.clear()
        self._kept = 0
        self.left()
        self.port.goodbye(self)
        self.port.budget.unfinished.forget(self)
        self.port.budget.unread.forget(self)

    def data_received(self, data: bytes) -> None:
        self.last_s = time.monotonic()
        if self.busy or self._choked or self.closing:
            self._keep(data)
        elif self._kept or self.intake.full or len(data) > BULK:
            self._backlog.append(data)
            self._kept += len(data)
            self.proceed()
            if self._kept:
                self._hold(BACKLOG if self.busy else 0)
        else:
            self.take(data)

    def _keep(self, data: bytes) -> None:
        """Store `data` until the connection can take it."""
        if self.closing:
            self._cut = True
        else:
            self._backlog.append(data)
            self._kept += len(data)
            self._hold(BACKLOG)

    def _hold(self, most: int) -> None:
        """Input has to wait; if it exceeds `most` bytes, the port stops reading from the client."""
        if self._kept > BUDGETED_BYTES:
            self.port.budget.unfinished.note(self)
        if self._kept > most and not self._reads_ahead:
            self._pause(True)

    @property
    def _reads_ahead(self) -> bool:
        """Return whether the port reads on, since the client may read no reply until it has."""
        pool = self.port.budget.unfinished
        return self._choked and not self._deferred and self.pipelines and pool.has_room

    def eof_received(self) -> bool:
        """The client sends no more, as with `nc -N`: its commands are still executed and answered.

        Returns whether the transport must stay open.
        """
        self._ended = True
        if self.closing:
            return False
        self.left()
        if not self.busy:
            self.proceed()
        # With TLS, one direction alone cannot stay open.
        return self._transport is not None and self._transport.can_write_eof()

    def pause_writing(self) -> None:
        self._choked, self._deferred = True, False  # the transport will resume the writing
        self.port.budget.unread.note(self)  # at once: one batch may answer thousands of clients
        if self._reads_ahead:
            self._pause(False)

    def resume_writing(self) -> None:
        self.port.budget.unread.progressed(self)
        self._deferred = True
        self.port.budget.scheduler.write(self._write_again, at_once=True)

    def defer(self) -> None:
        """Write no more in this pass of the loop, even if the client reads fast: others wait."""
        if not self._choked:
            self._choked = self._deferred = True
            self.port.budget.scheduler.write(self._write_again)

    def _write_again(self) -> None:
        if self._deferred:
            self._choked = self._deferred = False
            self.flush()
            if not self.busy:
                self.proceed()

    def _pause(self, pause: bool) -> None:
        if self._transport is not None and pause != self._paused and not self._ended:
            self._paused = pause
            if pause:
                self._transport.pause_reading()
            else:
                self._transport.resume_reading()

    def write(self, data: bytes) -> None:
        """Send a reply, if the client is still there."""
        if self._transport is not None:
            self._transport.write(data)

    def push(self, messages: bytes) -> None:
        """Send an unrequested message; a client that does not read these is disconnected."""
        if self._transport is not None:
            if self._transport.get_write_buffer_size() > UNREAD:
                self._transport.abort()
            else:
                self._transport.write(messages)

    def proceed(self) -> None:
        """Take the input that the client has sent meanwhile, if nothing prevents it."""
        while not (self.busy or self._choked):
            if self.closing:
                self._hang_up()
                return
            if self.resume():
                continue
            if not self._backlog:
                self.closing = self._ended
                if not self.closing:
                    return
            elif not self._take_kept():
                return

    def _take_kept(self) -> bool:
        """Take as much of the stored input as the scheduler allows; return whether that is any."""
        if self._taking:
            return False
        scheduler = self.port.budget.scheduler
        if not (most := scheduler.allowance(self, self._kept)):
            self.port.stalled(self)
            return False
        data = self._unkeep(min(most, 2 * BACKLOG))
        if not self._kept:
            self._pause(False)
        since_s, self._taking = time.perf_counter(), True
        self.take(data)
        self._taking = False
        scheduler.spent(since_s)
        return True

    def _unkeep(self, most: int) -> bytes:
        """Remove and return the first bytes of the stored input, without a copy of all others."""
        count = size = 0
        while size < most and count < len(self._backlog):
            size, count = size + len(self._backlog[count]), count + 1
        data = b"".join(self._backlog[:count])
        self._backlog[:count] = [data[most:]] if size > most else []
        self._kept -= min(size, most)
        return data[:most]

    # -- the end --

    def close(self) -> None:
        """Close at once, whatever commands are under way."""
        self.closing = True
        if self._transport is not None:
            self._transport.close()

    def abort(self) -> None:
        """Close at once, and drop the replies that the client has not read."""
        if self._transport is not None:
            self._transport.abort()

    def finish(self) -> None:
        """Take no more commands, and close once those under way are answered."""
        self.closing = True
        self.left()
        if not self.busy:
            self.proceed()

    def _hang_up(self) -> None:
        """No answer is due any more: write the waiting replies, and close."""
        self.flush()
        if self._choked or self._transport is None or self._transport.is_closing():
            return
        if self._ended or not (self._cut or self._backlog or self.lacks):
            self._transport.close()
            return
        # If the socket were closed with unread bytes, TCP would discard replies on their way.
        self._pause(False)
        if self._transport.can_write_eof():  # otherwise, with TLS, the client waits a moment
            self._transport.write_eof()
        asyncio.get_running_loop().call_later(LINGER_S, self._transport.abort)
