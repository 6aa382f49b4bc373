"""The HTTP/1.1 transport: serves JSON calls and health endpoints, one request at a time."""

from __future__ import annotations

import asyncio
from http import HTTPStatus
from math import inf

import h11

from comitia.frontends.etcd.call import CONGESTION_BYTES
from comitia.frontends.etcd.connection import EtcdConnection
from comitia.frontends.etcd.json_gateway import HttpExchange
from comitia.machines.etcd.errors import GrpcCode, GrpcStatus
from comitia.service.connection import BUDGETED_BYTES


class Http1Transport(HttpExchange):
    """The `Transport` of a connection that speaks HTTP/1.1."""

    multiplexed = False
    backlog = 0  # no request is read while responses are unread

    def __init__(self, client: EtcdConnection) -> None:
        self.client = client
        self.http = h11.Connection(h11.SERVER)
        self.unread = 0
        self._out: list[bytes] = []
        self._ahead = 0  # bytes received since the current request was complete
        self._unnoted = 0  # bytes received since the last report to the budget
        self._stalled = False  # the next request waits until the client has read

    @property
    def unfinished(self) -> int:
        return len(self.http.trailing_data[0])

    def feed(self, data: bytes) -> bool:
        client = self.client
        if self.http.their_state not in (h11.IDLE, h11.SEND_BODY):
            self._ahead += len(data)
        if self._ahead > (most := client.limits.json_bytes):
            client.disconnect(f"it has sent more than {most:,} bytes ahead of its responses")
            return False
        self.http.receive_data(data)
        self._proceed()
        self._unnoted += len(data)
        if self._unnoted > BUDGETED_BYTES:
            self._unnoted = 0
            client.port.budget.unfinished.note(client)
        return bool(self._out)

    def _proceed(self) -> None:
        http = self.http
        while not self.client.closing:
            if http.our_state is http.their_state is h11.DONE:
                if self.congested:  # a pipelining client must read its responses
                    self._stalled = True
                    return
                http.start_next_cycle()
                self._ahead = 0
            try:
                event = http.next_event()
            except h11.RemoteProtocolError as error:
                self.close()
                if http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
                    self.refuse(
                        GrpcStatus(GrpcCode.INVALID_ARGUMENT, f"no request of HTTP/1.1: {error}")
                    )
                self.client.finish()
                return
            if isinstance(event, h11.Request):
                if http.they_are_waiting_for_100_continue:
                    self._write(h11.InformationalResponse(status_code=100, headers=[]))
                self.route(event.method, event.target, dict(event.headers))
            elif isinstance(event, h11.Data | h11.EndOfMessage):
                if self.call is not None:
                    last = isinstance(event, h11.EndOfMessage)
                    self.call.received(b"" if last else getattr(event, "data", b""), last)
            else:
                return

    def _write(self, event: h11.Event) -> None:
        if data := self.http.send(event):
            self._out.append(data)
            self.unread += len(data)
            self.client.writer.flush_soon(self.client)

    def head(self, code: int, kind: str, size: int | None = None) -> None:
        if self.http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            headers = [("Content-Type", kind)]
            if size is not None:
                headers.append(("Content-Length", str(size)))
            reason = HTTPStatus(code).phrase
            self._write(h11.Response(status_code=code, headers=headers, reason=reason))

    def body(self, data: bytes, last: bool = False) -> None:
        if self.http.our_state is h11.SEND_BODY:
            self._write(h11.Data(data))
            if last:
                self._write(h11.EndOfMessage())
                asyncio.get_running_loop().call_soon(self._next)

    def cut_off(self) -> None:
        self.client.abort()

    @property
    def congested(self) -> bool:
        return self.client.write_paused or self.unread > CONGESTION_BYTES

    def _next(self) -> None:
        if self.http.our_state is h11.MUST_CLOSE:
            self.client.finish()
        else:
            self._proceed()
            self.client.submit_batches()

    def flush(self) -> None:
        if self._out:
            data, self._out, self.unread = b"".join(self._out), [], 0
            self.client.write(data)
        if self._stalled and not self.client.write_paused:
            self._stalled = False
            asyncio.get_running_loop().call_soon(self._next)

    def check(self, now_s: float) -> float:
        return inf if self.call is None else self.call.check(now_s)

    def leave(self) -> None:
        """Do nothing when told to stop accepting requests.

        An HTTP/1.1 connection that is closing does not read another request anyway.
        """

    def close(self) -> None:
        if self.call is not None:
            self.call.ended()
