"""JSON over HTTP/1.1, as etcd's gateway speaks it: one call at a time on a connection."""

from __future__ import annotations

import asyncio
import json
import re
from typing import TYPE_CHECKING, Any

import h11
import msgspec

from comitia.machines.etcd.errors import Code, Refused, Status
from comitia.machines.etcd.records import Record, listed
from comitia.serve.etcd.call import Call
from comitia.wire.etcd import METHODS, Method
from comitia.wire.protobuf import Malformed

if TYPE_CHECKING:
    from comitia.serve.etcd.connection import Client

JSON = "application/json"

_BY_PATH = {
    f"/{version}/{path}": method
    for version in ("v3", "v3beta", "v3alpha")
    for method in METHODS.values()
    for path in method.json_paths
}
_HTTP = {
    Code.INVALID_ARGUMENT: (400, "Bad Request"),
    Code.OUT_OF_RANGE: (400, "Bad Request"),
    Code.FAILED_PRECONDITION: (400, "Bad Request"),
    Code.UNAUTHENTICATED: (401, "Unauthorized"),
    Code.PERMISSION_DENIED: (403, "Forbidden"),
    Code.NOT_FOUND: (404, "Not Found"),
    Code.RESOURCE_EXHAUSTED: (429, "Too Many Requests"),
    Code.UNKNOWN: (500, "Internal Server Error"),
    Code.INTERNAL: (500, "Internal Server Error"),
    Code.UNIMPLEMENTED: (501, "Not Implemented"),
    Code.UNAVAILABLE: (503, "Service Unavailable"),
    Code.DEADLINE_EXCEEDED: (504, "Gateway Timeout"),
}
_REASONS = dict(_HTTP.values()) | {200: "OK"}
_FROM_A_PAGE = Status(Code.PERMISSION_DENIED, "comitia: web pages may not call this port")
_SPACE = re.compile(r"\s*")
_decode = json.JSONDecoder().raw_decode
_encode = msgspec.json.Encoder().encode


class Gateway:
    """The `Speech` of a connection that began with a request of HTTP/1."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.http = h11.Connection(h11.SERVER)
        self._call: JsonCall | None = None
        self._ahead = 0  # bytes that came since the present request was complete
        self._bodiless = False  # the request is a HEAD

    def feed(self, data: bytes) -> bool:
        if self.http.their_state not in (h11.IDLE, h11.SEND_BODY):
            self._ahead += len(data)
        if self._ahead > self.client.services.limits.json_bytes:
            self.client.abort()
        else:
            self.http.receive_data(data)
            self._proceed()
        return False

    def _proceed(self) -> None:
        http = self.http
        while not self.client.closing:
            if http.our_state is http.their_state is h11.DONE:
                http.start_next_cycle()
                self._call, self._ahead = None, 0
            try:
                event = http.next_event()
            except h11.RemoteProtocolError as error:
                if http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
                    self.refuse(Status(Code.INVALID_ARGUMENT, f"no request of HTTP/1.1: {error}"))
                self.close()
                self.client.finish()
                return
            if isinstance(event, h11.Request):
                self._begin(event)
            elif isinstance(event, h11.Data | h11.EndOfMessage):
                if self._call is not None:
                    last = isinstance(event, h11.EndOfMessage)
                    self._call.received(b"" if last else getattr(event, "data", b""), last)
            else:
                return

    def _begin(self, request: h11.Request) -> None:
        headers, services = dict(request.headers), self.client.services
        path, _, query = request.target.decode("latin-1").partition("?")
        self._bodiless = request.method == b"HEAD"
        if self.http.they_are_waiting_for_100_continue:
            self._write(h11.InformationalResponse(status_code=100, headers=[]))
        if b"origin" in headers:  # any page that a browser on this machine shows could send it
            self.refuse(_FROM_A_PAGE)
        elif path not in _BY_PATH:
            services.pages.serve(path, query, self.answer)
        elif request.method != b"POST":
            self.refuse(Status(Code.UNIMPLEMENTED, "Method Not Allowed"))
        else:
            call = self._call = JsonCall(self, _BY_PATH[path])
            token = headers.get(b"authorization") or headers.get(b"grpc-metadata-token", b"")
            call.credentials = services.access.credentials(self.client, token)
            call.needs_leader = headers.get(b"grpc-metadata-hasleader") == b"true"

    def _write(self, *events: h11.Event) -> None:
        self.client.write(b"".join(self.http.send(each) or b"" for each in events))

    def answer(self, code: int, body: bytes, kind: str = JSON) -> None:
        """Send a whole response."""
        if self.http.our_state not in (h11.IDLE, h11.SEND_RESPONSE):
            return
        headers = [("Content-Type", kind), ("Content-Length", str(len(body)))]
        response = h11.Response(status_code=code, headers=headers, reason=_REASONS[code])
        self._write(response, h11.Data(b"" if self._bodiless else body), h11.EndOfMessage())
        self._answered()

    def refuse(self, status: Status) -> None:
        """Send an error as the whole response."""
        error = {"error": status.text, "message": status.text, "code": int(status.code)}
        self.answer(_HTTP[status.code][0], _encode(error))

    def chunk(self, data: bytes, last: bool = False) -> None:
        """Send a part of a response."""
        if self.http.our_state is h11.SEND_RESPONSE:
            self._write(
                h11.Response(status_code=200, headers=[("Content-Type", JSON)], reason="OK")
            )
        self._write(h11.Data(data), *[h11.EndOfMessage()] * last)
        if last:
            self._answered()

    def _answered(self) -> None:
        asyncio.get_running_loop().call_soon(self._next)

    def _next(self) -> None:
        if self.http.our_state is h11.MUST_CLOSE:
            self.client.finish()
        elif self.client.choked:  # a client that sends ahead must read, too
            self.client.blocked[self._call or JsonCall(self, METHODS["Status"])] = self._answered
        else:
            self._proceed()
            self.client.hand_in()

    def flush(self) -> None:
        """Do nothing: every response was written at once."""

    def leave(self) -> None:
        """Do nothing: the connection reads no further request."""

    def close(self) -> None:
        call, self._call = self._call, None
        self.client.blocked.clear()
        if call is not None:
            call.ended()


class JsonCall(Call):
    """A call whose requests and responses are JSON."""

    def __init__(self, gateway: Gateway, method: Method) -> None:
        self._gateway, self.client, self.method = gateway, gateway.client, method
        self._body = bytearray()
        self._asked = self._begun = False

    def received(self, data: bytes, last: bool) -> None:
        """The client has sent a part of the body, which for a stream may hold many requests."""
        if self.over:
            return
        self._body += data
        if len(self._body) > (longest := self.client.services.limits.json_bytes):
            self.end(Status(Code.RESOURCE_EXHAUSTED, f"the request exceeds {longest} bytes"))
        elif last or (self.method.many_requests and b"}" in data):
            try:
                self._requests(last)
            except Refused as refusal:
                self.end(refusal.status)
            except Malformed as error:
                self.end(Status(Code.INVALID_ARGUMENT, str(error)))

    def _requests(self, last: bool) -> None:
        many = self.method.many_requests
        text, at = self._body.decode(errors="surrogateescape"), 0
        while (space := _SPACE.match(text, at)) and (at := space.end()) < len(text):
            try:
                given, at = _decode(text, at)
            except (ValueError, RecursionError) as error:
                if last:
                    raise Malformed(f"the body is no JSON: {error}") from None
                break
            self._request(given)
            if self.over or not many:
                return
        self._body = bytearray(text[at:].encode(errors="surrogateescape"))
        if last and many:
            self.client.services.completed(self)
        elif last:
            self._request({})

    def _request(self, given: Any) -> None:
        services = self.client.services
        request, size = services.limits.from_json(self.method, {} if given is None else given)
        services.handle(self, request, size)

    def _json(self, message: bytes) -> dict[str, Any]:
        return self.method.response.to_json(self.method.response.decode(message))

    def send(self, message: bytes) -> None:
        if self.over:
            return
        if self.method.many_responses:
            self._begun = True
            self._gateway.chunk(_encode({"result": self._json(message)}) + b"\n")
        else:
            self.ended()
            self._gateway.answer(200, _encode(self._json(message)))

    async def send_list(self, first: bytes, pages: list[list[Record]], last: bytes) -> None:
        self._begun = True
        before = _encode(self._json(first + last))[:-1] + b',"kvs":['
        for page in pages:
            self._gateway.chunk(before + _encode(self._json(listed(2, page))["kvs"])[1:-1])
            before = b","
            await self.free()
        self.ended()
        self._gateway.chunk(b"]}", last=True)

    def end(self, status: Status | None = None) -> None:
        if self.over:
            return
        self.ended()
        if status is None:
            self._gateway.chunk(b"", last=True)
        elif not self._begun:
            self._gateway.refuse(status)
        elif self.method.many_responses:
            code, reason = _HTTP[status.code]
            error = {"grpc_code": int(status.code), "http_code": code, "message": status.text}
            self._gateway.chunk(_encode({"error": error | {"http_status": reason}}) + b"\n", True)
        else:
            self.client.abort()  # a list is cut off, and must not look complete

    @property
    def congested(self) -> bool:
        return self.client.choked
