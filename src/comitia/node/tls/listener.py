"""A TLS listener that limits the number, duration and rate of handshakes.

A handshake has a timeout, and if too many are pending, the oldest is closed.  So a program that
only opens connections exhausts neither the file descriptors of a node nor its memory.

A handshake costs a node some milliseconds of work.  If thousands of clients connect at once, as
after the loss of a node, the listener starts only one handshake per iteration of the event loop, so
that heartbeats and clients are still served.  It starts the newest first, because older clients may
have timed out by then.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable
from typing import Final

from comitia.system.logging import Logger

HANDSHAKE_TIMEOUT_S: Final = 30.0
"""The timeout of a handshake; it is long, because thousands of clients may connect at once."""
WAITING: Final = 64
"""The default limit on pending handshakes."""
SPEAK_S: Final = 1.0
"""If TLS is optional, a client that sends nothing for this long is served without TLS."""
HANDSHAKE: Final = b"\x16"
"""The first byte of TLS; no Redis client, peer or HTTP request begins with it."""
ACCEPT_BATCH: Final = 100
"""The most connections that are accepted in one iteration of the event loop."""
PAUSE_S: Final = 0.5
"""If there are no file descriptors left, no connection is accepted for this long."""

log = Logger("comitia.entrance")


class TlsListener:
    """Accepts TLS connections on a socket until it is closed; it stands in for `asyncio.Server`."""

    def __init__(
        self,
        listen: socket.socket,
        make: Callable[[], asyncio.Protocol],
        tls: ssl.SSLContext,
        optional: bool = False,
        most: Callable[[], int] = lambda: WAITING,
    ) -> None:
        """Start to accept connections on the socket `listen`.

        `make()` returns the asyncio protocol for a new connection.  `most()` returns the maximum
        number of pending handshakes.  If `optional` is true, connections without TLS are accepted
        as well.
        """
        self.sockets = (listen,)
        self._listen, self._make, self._most = listen, make, most
        self.tls, self._optional = tls, optional
        """The TLS settings for new connections."""
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[asyncio.Task[None], None] = {}  # in the order of their arrival
        self._begun: list[asyncio.Future[None]] = []
        """One future for each connection that waits for its turn to start the handshake."""
        self._again: asyncio.TimerHandle | None = None
        listen.setblocking(False)
        listen.listen(1024)
        self._open()

    @property
    def waiting(self) -> int:
        """The number of connections whose handshake has not finished."""
        return len(self._waiting)

    def _open(self) -> None:
        self._loop.add_reader(self._listen.fileno(), self._take)

    def _take(self) -> None:
        for _ in range(ACCEPT_BATCH):
            try:
                connection, _ = self._listen.accept()
            except (BlockingIOError, InterruptedError, ConnectionAbortedError):
                return
            except OSError as error:  # usually too many open files
                log.error("nobody comes in", reason=str(error))
                self._loop.remove_reader(self._listen.fileno())
                self._again = self._loop.call_later(PAUSE_S, self._open)
                return
            if len(self._waiting) >= max(self._most(), 1):
                oldest = next(iter(self._waiting))
                del self._waiting[oldest]
                # Not at once: a task that has not begun yet would never close its connection.
                self._loop.call_soon(oldest.cancel)
            task = self._loop.create_task(self._agree(connection))
            self._waiting[task] = None
            task.add_done_callback(lambda done: self._waiting.pop(done, None))

    async def _agree(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        try:
            if not await self._encrypts(connection):
                await self._loop.connect_accepted_socket(self._make, connection)
                return
            await self._loop.connect_accepted_socket(
                self._make, connection, ssl=self.tls, ssl_handshake_timeout=HANDSHAKE_TIMEOUT_S
            )
        except (OSError, TimeoutError) as error:  # this includes errors of TLS
            log.debug("not encrypted", reason=str(error))

    async def _encrypts(self, connection: socket.socket) -> bool:
        """Return whether the client on `connection` is to be served with TLS.

        Before returning True, wait until the rate limit on handshakes lets this one start.
        """
        try:
            async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
                if self._optional and not await self._speaks_tls(connection):
                    return False
                await self._readable(connection)
                await self._turn()
            return True
        except BaseException:
            connection.close()
            raise

    async def _speaks_tls(self, connection: socket.socket) -> bool:
        """Peek at the first byte from the client, and return whether it begins a TLS handshake.

        A TLS client sends that byte at once, so one that is silent for `SPEAK_S` counts as
        plaintext.
        """
        try:
            async with asyncio.timeout(SPEAK_S):
                await self._readable(connection)
        except TimeoutError:
            return False
        return connection.recv(1, socket.MSG_PEEK) == HANDSHAKE

    async def _readable(self, connection: socket.socket) -> None:
        spoken = asyncio.Event()
        self._loop.add_reader(connection.fileno(), spoken.set)
        try:
            await spoken.wait()
        finally:
            self._loop.remove_reader(connection.fileno())

    async def _turn(self) -> None:
        """Wait until the caller may start its TLS handshake; only one starts per event-loop
        iteration.
        """
        if not self._begun:
            self._loop.call_soon(self._next)
        self._begun.append(self._loop.create_future())
        await self._begun[-1]

    def _next(self) -> None:
        while self._begun:
            if not (last := self._begun.pop()).done():
                last.set_result(None)
                break
        if self._begun:
            self._loop.call_soon(self._next)

    def close(self) -> None:
        """Stop listening; accepted connections continue."""
        if self._listen.fileno() < 0:
            return
        self._loop.remove_reader(self._listen.fileno())
        if self._again is not None:
            self._again.cancel()
        for task in self._waiting:
            task.cancel()
        self._listen.close()

    async def wait_closed(self) -> None:
        """Wait until all pending handshakes have ended."""
        if self._waiting:
            await asyncio.wait([*self._waiting])
