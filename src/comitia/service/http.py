"""Serves HTTP/1.1 on a client connection, for front ends whose protocol is HTTP.

A front end supplies a coroutine that turns an `HttpRequest` into an `HttpResponse`.  Unlike under
an ASGI server, the client stays an ordinary `ClientConnection`, and so shares the member's TLS,
budgets, backpressure and graceful shutdown with all other clients.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import cached_property
from http import HTTPStatus
from typing import Final, TypeAlias
from urllib.parse import parse_qs, unquote

import h11

from comitia.service.connection import BUDGETED_BYTES, ClientConnection
from comitia.system.logging import Logger

JSON: Final = "application/json"
TEXT: Final = "text/plain; charset=utf-8"
HEAD_BYTES: Final = 64 << 10
"""The most bytes of a request's line and headers."""
GATHERED_BYTES: Final = 64 << 10

Chunks: TypeAlias = AsyncGenerator[bytes, None]

log = Logger("comitia")


class BodyIncomplete(Exception):
    """The connection has ended within the body of a streamed request."""


class HttpRequest:
    """A request with its whole body, or with a stream of it if the responder `streams`."""

    def __init__(self, head: h11.Request, body: bytes, stream: Chunks | None = None) -> None:
        self.method = head.method.decode()
        self.path, _, self._query = head.target.decode("latin-1").partition("?")
        """The path as it was sent; see `segments`."""
        self.headers = {name.decode(): value.decode("latin-1") for name, value in head.headers}
        """The headers, by their names in lower case."""
        self.body, self._stream = body, stream
        self.kept_bytes = 0
        """The bytes of `chunks` that the handler keeps; they count against the member's budget."""
        self.on_disconnect: Callable[[], None] | None = None
        """Called if the client goes away before it has its response."""
        self.on_shutdown: Callable[[], None] | None = None
        """Called if the member stops meanwhile.  Handlers are never cancelled, so one that may wait
        for long sets both callbacks.
        """

    async def chunks(self) -> Chunks:
        """Yield the body, as fast as the handler takes it.  Raises BodyIncomplete."""
        if self._stream is None:
            yield self.body
        else:
            async for chunk in self._stream:
                yield chunk

    @cached_property
    def segments(self) -> list[str]:
        """The decoded parts of the path, without empty ones."""
        return [unquote(part) for part in self.path.split("/") if part]

    @cached_property
    def query(self) -> dict[str, list[str]]:
        """The values of each parameter in the URL."""
        return parse_qs(self._query, keep_blank_values=True)

    @property
    def from_web_page(self) -> bool:
        """Whether a browser has sent this for a page, which may be that of any site."""
        return "origin" in self.headers or self.headers.get("sec-fetch-site", "none") != "none"

    @property
    def names_loopback(self) -> bool:
        """Whether the Host header names this machine.

        On a loopback port, another name may be that of a site whose DNS now answers 127.0.0.1.  A
        browser lets its pages read the responses, and does not mark their GET requests.
        """
        host = self.headers.get("host", "localhost").lower()
        name = host[: host.find("]") + 1] or host.partition(":")[0]
        numeric = name.startswith("127.") and name.replace(".", "").isdigit()
        return numeric or name in ("localhost", "[::1]")


@dataclass(slots=True)
class HttpResponse:
    """A response.  The chunks of a streamed body are requested as fast as the client reads."""

    status: int
    body: bytes | Chunks = b""
    content_type: str = JSON
    headers: Sequence[tuple[str, str]] = ()


Handler: TypeAlias = Callable[[HttpRequest], Awaitable[HttpResponse]]
Refusal: TypeAlias = Callable[[int, str], HttpResponse]
"""Makes a front end's own kind of error response, from a status and a message."""


async def gathered(chunks: Chunks) -> bytes | Chunks:
    """Return `chunks` as one piece if they are short, and otherwise in pieces worth a write."""

    async def gather() -> bytes:
        piece = bytearray()
        while len(piece) < GATHERED_BYTES and (chunk := await anext(chunks, None)) is not None:
            piece += chunk
        return bytes(piece)

    async def pieces(piece: bytes) -> Chunks:
        async with contextlib.aclosing(chunks):
            yield b""
            while piece:
                yield piece
                piece = await gather()

    if len(first := await gather()) < GATHERED_BYTES:
        return first
    body = pieces(first)
    await anext(body)  # only a generator that has started runs its cleanup when it is closed
    return body


class HttpResponder:
    """Reads the requests of one connection, and answers them one after another.

    The connection forwards `take`, `resume`, `flush`, `left` and `unfinished` to this object.
    """

    def __init__(
        self,
        connection: ClientConnection,
        handle: Handler,
        refuse: Refusal,
        max_body: int,
        streams: bool = False,
    ) -> None:
        """A body of more than `max_body` bytes is refused; if the responder `streams`, the handler
        starts at that size instead, and reads `HttpRequest.chunks`.
        """
        self._connection, self._handle, self._refuse = connection, handle, refuse
        self._max_body, self._streams = max_body, streams
        self.is_refusal: Callable[[Exception], bool] = lambda error: False
        """Tells the errors that would have been an ordinary status, had the body not begun."""
        self._http = h11.Connection(h11.SERVER, HEAD_BYTES)
        self._head: h11.Request | None = None
        self._body = bytearray()
        self._request: HttpRequest | None = None  # the one that is being answered
        self._task: asyncio.Task[None] | None = None  # the loop keeps only a weak reference
        self._postponed = False  # h11 may hold a further request
        self._writable, self._readable = asyncio.Event(), asyncio.Event()

    @property
    def unfinished(self) -> int:
        """The bytes of the request that is being received."""
        kept = 0 if self._request is None else self._request.kept_bytes
        return kept + len(self._body) + len(self._http.trailing_data[0])

    def take(self, data: bytes) -> None:
        """Handle bytes from the client."""
        if data:  # h11 takes no bytes for the end of the connection
            self._http.receive_data(data)
        self._read()

    def resume(self) -> bool:
        """Handle a request that came with the previous one; return whether there may be one."""
        postponed, self._postponed = self._postponed, False
        if postponed:
            self._read()
        return postponed

    def flush(self) -> None:
        """Continue a streamed response, because the client has read."""
        self._writable.set()

    def left(self) -> None:
        """Tell the running handler that the client has gone, or that the member stops."""
        self._writable.set()
        self._readable.set()
        if (request := self._request) is not None:
            callback = request.on_shutdown if self._connection.connected else request.on_disconnect
            if callback is not None:
                callback()

    def _read(self) -> None:
        connection = self._connection
        while not (connection.busy or connection.closing):
            try:
                event = self._http.next_event()
            except h11.RemoteProtocolError as error:
                self._reject(error.error_status_hint, f"no request of HTTP/1.1: {error}")
                return
            if isinstance(event, h11.Request):
                self._begin(event)
            elif isinstance(event, h11.Data):
                self._body += event.data
                if len(self._body) > BUDGETED_BYTES:
                    connection.port.budget.unfinished.note(connection)
                if len(self._body) > self._max_body:
                    (self._hand_over if self._streams else self._reject_body)()
            elif isinstance(event, h11.EndOfMessage):
                self._hand_over()
            else:
                return

    def _hand_over(self) -> None:
        """Start the handler, or continue one that waits for its body; read no more meanwhile."""
        assert self._head is not None
        self._connection.busy = True
        if self._request is not None:
            self._readable.set()
            return
        if self._receiving:
            self._request = HttpRequest(self._head, b"", self._streamed_body())
        else:
            self._request = HttpRequest(self._head, bytes(self._body))
            self._body.clear()
        self._task = asyncio.create_task(self._answer(self._request))

    @property
    def _receiving(self) -> bool:
        return self._http.their_state is h11.SEND_BODY

    async def _streamed_body(self) -> Chunks:
        connection = self._connection
        while True:
            chunk, self._body = bytes(self._body), bytearray()
            yield chunk
            if not self._receiving:
                return
            connection.busy, self._postponed = False, True
            connection.proceed()
            while not (connection.busy or connection.closing):
                self._readable.clear()
                await self._readable.wait()
            if not connection.busy:
                raise BodyIncomplete

    def _begin(self, head: h11.Request) -> None:
        self._head = head
        announced = int(dict(head.headers).get(b"content-length", 0))
        if announced > self._max_body and not self._streams:
            self._reject_body()
        elif self._http.they_are_waiting_for_100_continue:
            self._send(h11.InformationalResponse(status_code=100, headers=[]))

    def _reject_body(self) -> None:
        self._reject(413, f"the body of a request may have {self._max_body:,} bytes")

    def _reject(self, status: int, message: str) -> None:
        """Refuse a request that cannot be read to its end, and close the connection."""
        self._body.clear()
        response = self._refuse(status, message)
        response.headers = [*response.headers, ("Connection", "close")]
        self._send_whole(response)
        self._connection.finish_after_input()

    async def _answer(self, request: HttpRequest) -> None:
        connection = self._connection
        try:
            response = await self._handle(request)
            if isinstance(response.body, bytes):
                self._send_whole(response)
            else:
                await self._stream(response, response.body)
        except BodyIncomplete:
            connection.close()
        except Exception as error:  # noqa: BLE001 - a bug in one request must not stop the member
            if self.is_refusal(error):
                log.info("an HTTP response was cut off", path=request.path, reason=str(error))
            else:
                log.error("an HTTP request has failed", path=request.path, error=repr(error))
            connection.abort()
        self._request, connection.busy = None, False
        self._body.clear()
        if self._http.our_state is self._http.their_state is h11.DONE:
            self._http.start_next_cycle()
            self._head, self._postponed = None, True
            connection.proceed()
        elif self._receiving:
            connection.finish_after_input()
        else:
            connection.finish()

    def _send_whole(self, response: HttpResponse) -> None:
        body = response.body
        assert isinstance(body, bytes)
        head = self._response_head(response, [("Content-Length", str(len(body)))])
        self._send(head, h11.Data(b"" if self._bodiless else body), h11.EndOfMessage())

    async def _stream(self, response: HttpResponse, chunks: Chunks) -> None:
        connection = self._connection
        async with contextlib.aclosing(chunks):
            self._send(self._response_head(response, []))
            while not self._bodiless and (chunk := await anext(chunks, None)) is not None:
                if chunk:
                    self._send(h11.Data(chunk))
                await asyncio.sleep(0)  # a client that reads quickly must not starve the others
                while not (connection.writable or connection.lost):
                    self._writable.clear()
                    await self._writable.wait()
                if connection.lost:
                    return
        self._send(h11.EndOfMessage())

    @property
    def _bodiless(self) -> bool:
        return self._head is not None and self._head.method == b"HEAD"

    def _response_head(self, response: HttpResponse, more: list[tuple[str, str]]) -> h11.Response:
        headers = [("Content-Type", response.content_type), *response.headers, *more]
        if self._connection.closing or self._receiving:  # or the client would lose a request
            headers.append(("Connection", "close"))
        elif self._connection.port.unavailable and ("Connection", "close") not in headers:
            headers.append(("Connection", "close"))  # a load balancer can then pick another member
        reason = HTTPStatus(response.status).phrase
        return h11.Response(status_code=response.status, headers=headers, reason=reason)

    def _send(self, *events: h11.Event) -> None:
        self._connection.write(b"".join(self._http.send(event) or b"" for event in events))


class HttpConnection(ClientConnection):
    """The connection of a front end that speaks only HTTP; a subclass sets `responder`."""

    responder: HttpResponder

    def take(self, data: bytes) -> None:
        self.responder.take(data)

    def resume(self) -> bool:
        return self.responder.resume()

    def flush(self) -> None:
        self.responder.flush()

    def left(self) -> None:
        self.responder.left()

    @property
    def unfinished(self) -> int:
        return super().unfinished + self.responder.unfinished
