"""gRPC on a connection of HTTP/2: each stream is one call.

With the extension, a plain Put or Range of one key that arrives *alone* goes straight to the
backend.  It becomes a `GrpcCall` only if more input comes before its reply, or if that is unusual.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from comitia.extension import USED, native
from comitia.machines.etcd.errors import Code, Refused, Status
from comitia.machines.etcd.records import Record, listed
from comitia.machines.varints import varint
from comitia.serve.etcd.call import NOT_SENT, Call
from comitia.wire import hpack
from comitia.wire.etcd import METHODS
from comitia.wire.http2 import ENHANCE_YOUR_CALM, Session, Stream, Violation
from comitia.wire.protobuf import Malformed

if TYPE_CHECKING:
    from comitia.serve.etcd.connection import Client

CONGESTED, ALL_CONGESTED = 256 << 10, 8 << 20
"""The bytes that may wait in one stream, and in all, before watches and lists pause."""
UNREAD = 128 << 20
"""A client is disconnected if more bytes wait for it, or if its unfinished requests have more."""
PORTIONS = 8
"""The most writes to one client in a turn."""

_BY_PATH = {method.path: method for method in METHODS.values()}
_HEADERS = hpack.encode((b":status", b"200"), (b"content-type", b"application/grpc"))
_OK = hpack.encode((b"grpc-status", b"0"))
_FRAMING = 27 + len(_HEADERS) + len(_OK)  # the bytes of a response besides its data
_WRITES = {METHODS["Put"].path: True, METHODS["Range"].path: False}
_PRINTABLE = bytes(range(0x20, 0x7F)).replace(b"%", b"")
_PREFIX = 5  # a byte that marks compression, and the length


@lru_cache(64)
def _trailers(status: Status) -> bytes:
    text = quote(status.text[:1000].encode(errors="replace"), _PRINTABLE)
    return hpack.encode((b"grpc-status", b"%d" % status.code), (b"grpc-message", text.encode()))


class Grpc:
    """The `Speech` of a connection that began with the preface of HTTP/2."""

    __slots__ = ("__weakref__", "_alone", "_call", "_writes", "client", "session", "unfinished")

    def __init__(self, client: Client) -> None:
        self.client = client
        self.session = Session(self._accept)
        self.unfinished = 0
        """The bytes of requests that have not arrived completely."""
        self._alone = 0  # the stream of a call that has arrived alone, until its reply comes
        self._writes = False  # whether it is a Put
        self._call: GrpcCall | None = None  # its object, once it has one

    def _accept(self, headers: dict[bytes, bytes]) -> Stream:
        method = _BY_PATH.get(headers.get(b":path", b""))
        if method is None:
            return Unknown(self.session, headers.get(b":path", b"").decode("latin-1"))
        call, client = GrpcCall(), self.client
        call.grpc, call.client, call.method = self, client, method
        token = headers.get(b"token") or headers.get(b"authorization", b"")
        if token or client.certified or client.services.backend.guard.protected:
            call.credentials = client.services.access.credentials(client, token)
        if method.many_responses:
            call.needs_leader = headers.get(b"hasleader") == b"true"
        return call

    def feed(self, data: bytes) -> bool:
        try:
            if self._alone:
                self._call_alone()
            elif USED and (whole := native.whole_stream(data)):
                id, block, body = whole
                if (headers := self.session.admit(id, block, len(body))) is not None:
                    return self._take_alone(id, headers, body)
            return self.session.feed(data)
        except Violation as violation:
            self.session.leave(violation.code, str(violation))
            self.session.close()
            self.client.finish()
            return True

    def _take_alone(self, id: int, headers: dict[bytes, bytes], body: bytes) -> bool:
        """Begin a call that the session has admitted; return whether there may be output."""
        client, writes = self.client, _WRITES.get(headers.get(b":path", b""))
        backend = client.services.backend
        named = b"token" in headers or b"authorization" in headers or client.certified
        plain = writes is not None and not (named or backend.guard.protected)
        plain = plain and len(body) <= client.services.limits.request_bytes
        if not (plain and (request := native.key_request(body, writes is True))):
            self.session.open(id, stream := self._accept(headers))
            stream.received(body, True)
            return True
        self._alone, self._writes = id, writes is True
        client.due += 1
        if writes:
            backend.write([[b"PUT", b"", request]], len(body), self._answer_alone)
        else:
            backend.read([[b"RANGE", b"", request]], len(body), self._answer_alone)
        return False

    def _call_alone(self) -> GrpcCall:
        """Return the object for the call that has arrived alone."""
        if (call := self._call) is None:
            call = self._call = GrpcCall()
            call.grpc, call.client, call.request = self, self.client, {}
            call.method, call.asked, call.due = METHODS["Put" if self._writes else "Range"], True, 1
            self.session.open(self._alone, call)
        return call

    def _answer_alone(self, outcomes: Sequence[Any]) -> None:
        client, reply = self.client, outcomes[0]
        if self._call is None and not (client.busy or client.choked):
            frames = native.response(self._alone, client.services.who, reply, _HEADERS, _OK)
            if frames and self.session.respond_alone(len(frames) - _FRAMING):
                self._alone = 0
                client.due -= 1
                client.write(frames)
                return
        call, self._alone, self._call = self._call_alone(), 0, None
        client.answer([call], self._writes, outcomes)

    def flush(self) -> None:
        session, client = self.session, self.client
        if not session.queued:
            if data := session.output():
                client.write(data)
                session.choked = client.choked
            return
        for _ in range(PORTIONS):
            session.choked = client.choked
            if data := session.output():
                client.write(data)
            if not (data and session.queued):
                break
        else:
            asyncio.get_running_loop().call_soon(client.flush)
        session.choked = client.choked
        if session.queued > UNREAD:
            client.abort()

    def leave(self) -> None:
        self.session.leave()
        for stream in list(self.session.streams.values()):
            if isinstance(stream, GrpcCall) and not stream.asked:  # the rest will not be read
                stream.end(NOT_SENT)

    def close(self) -> None:
        if self._alone:
            self._call_alone()
        self.session.close()
        del self.session  # they refer to each other, and a member collects no old garbage


class Unknown(Stream):
    """A call of a method that does not exist here."""

    def __init__(self, session: Session, path: str) -> None:
        self._session, self._status = session, Status(Code.UNIMPLEMENTED, f"unknown method {path}")

    def received(self, data: bytes, last: bool) -> None:
        self._session.end(self, _HEADERS + _trailers(self._status))


class GrpcCall(Stream, Call):
    """A call by gRPC."""

    grpc: Grpc
    _begun = False  # the headers of the response have left
    asked = False
    """Whether a whole request has arrived."""
    _partial: bytearray | None = None

    def received(self, data: bytes, last: bool) -> None:
        if self.over:
            return
        whole = last and self._partial is None and not self.method.many_requests
        if whole and int.from_bytes(data[:_PREFIX]) == len(data) - _PREFIX:  # the usual request
            self._request(data[_PREFIX:])
            return
        if self._partial is not None:
            self._partial += data
            self.grpc.unfinished += len(data)
            if self.grpc.unfinished > UNREAD:
                raise Violation(ENHANCE_YOUR_CALM, "too many requests are unfinished")
            size = int.from_bytes(self._partial[1:_PREFIX])
            if _PREFIX + len(data) <= len(self._partial) < _PREFIX + size and not last:
                return
            data = bytes(self._partial)
            self._forget()
        at = 0
        while len(data) - at >= _PREFIX and not self.over:
            size = int.from_bytes(data[at + 1 : at + _PREFIX])
            if (refusal := self.client.services.limits.too_large(self.method, size)) is not None:
                self.end(refusal)
            elif data[at]:
                self.end(Status(Code.UNIMPLEMENTED, "grpc: this server takes no compression"))
            elif at + _PREFIX + size <= len(data):
                at += _PREFIX + size
                self._request(data[at - size : at])
            else:
                break
        if self.over:
            return
        if last and (at < len(data) or not (self.asked or self.method.many_requests)):
            self.end(Status(Code.INTERNAL, "grpc: the request is cut off"))
        elif last and self.method.many_requests:
            self.client.services.completed(self)
        elif at < len(data):
            self._partial = bytearray(data[at:])
            self.grpc.unfinished += len(self._partial)

    def _request(self, message: bytes) -> None:
        if self.asked and not self.method.many_requests:
            return
        self.asked = True
        try:
            request = self.client.services.limits.decode(self.method, message)
        except Refused as refusal:
            self.end(refusal.status)
        except Malformed as error:
            self.end(Status(Code.INTERNAL, f"grpc: error unmarshalling request: {error}"))
        else:
            self.client.services.handle(self, request, len(message))

    def _forget(self) -> None:
        if self._partial is not None:
            self.grpc.unfinished -= len(self._partial)
            self._partial = None

    def _write(self, data: bytes) -> None:
        session = self.grpc.session
        if not self._begun:
            self._begun = True
            session.begin(self, _HEADERS)
        session.send(self, data)

    def send(self, message: bytes) -> None:
        if self.over:
            return
        data = len(message).to_bytes(_PREFIX) + message
        if self.method.many_responses:
            self._write(data)
        else:
            self.grpc.session.respond(self, _HEADERS, data, _OK)
            self.ended()
        if not self.client.answering:
            self.client.services.touch(self.client)

    async def send_list(self, first: bytes, pages: list[list[Record]], last: bytes) -> None:
        size = len(first) + len(last)
        for page in pages:
            size += sum([1 + len(varint(len(each))) + len(each) for each in page])
            await asyncio.sleep(0)
        if size >> 31:
            self.end(
                Status(Code.RESOURCE_EXHAUSTED, "grpc: the response exceeds 2 GiB: set a limit")
            )
            return
        self._write(size.to_bytes(_PREFIX) + first)
        for page in pages:
            self._write(listed(2, page))
            self.client.flush()
            await self.free()
        self._write(last)
        self.end()

    def end(self, status: Status | None = None) -> None:
        if self.over:
            return
        trailers = _OK if status is None else _trailers(status)
        self.grpc.session.end(self, trailers if self._begun else _HEADERS + trailers)
        self.client.services.touch(self.client)
        self.reset()

    def reset(self) -> None:
        self._forget()
        self.ended()

    @property
    def congested(self) -> bool:
        return self.queued > CONGESTED or self.grpc.session.queued > ALL_CONGESTED
