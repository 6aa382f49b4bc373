"""A load of ZooKeeper or etcd requests, with so little client code that the servers are measured.

Each connection has one request under way, as with redis-benchmark.  Requests are encoded in
advance, and replies are only cut apart and checked for errors.  One thread waits in epoll; a result
says how busy it was, which shows whether it held the servers back.
"""

from __future__ import annotations

import re
import select
import socket
import struct
import time
from collections.abc import Sequence
from itertools import cycle
from typing import NamedTuple

from etcd_load import (
    ACK,
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PING,
    PREFACE,
    SETTINGS,
    WINDOW_UPDATE,
    frame,
    literal,
)

from comitia.clients import zookeeper as jute
from comitia.machines.varints import delimited

KEYS = 100
"""Each client goes round this many keys of its own."""
VALUE = b"x" * 100
WARM_UP_S = 0.3
PATIENCE_S = 30
SYNC, CLOSE = 9, -11
METHODS = {"read": b"Range", "update": b"Txn"}
header = struct.Struct(">xHBBI").pack
"""Returns the head of a frame of HTTP/2: length, kind, flags, stream."""


class Measured(NamedTuple):
    """Requests a second, latencies, and the share of one processor that the load itself took."""

    rate: float
    p50_ms: float
    p99_ms: float
    busy: float


class Client:
    """One connection.  `send` begins a request; `receive` returns True once it is answered."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # Unlike `settimeout`, this costs no system call before each request.
        patience = struct.pack("ll", PATIENCE_S, 0)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, patience)
        self.rest = b""
        self.began_s = 0.0

    def send(self) -> None:
        raise NotImplementedError

    def receive(self) -> bool:
        raise NotImplementedError

    def more(self) -> bytes:
        if not (data := self.socket.recv(4096)):
            raise ConnectionError("a server has closed its connection")
        return self.rest + data

    def close(self) -> None:
        self.socket.close()


class ZooKeeper(Client):
    """A session that sends `create`, `write`, `read` or `sync and read`."""

    def __init__(self, port: int, number: int, load: str) -> None:
        super().__init__(port)
        connect = struct.pack(">iqiq", 0, 0, 30_000, 0) + jute.buffer(bytes(16)) + b"\0"
        self.socket.sendall(jute.buffer(connect))
        self.more()
        self._replies, self._missing = 1 + (load == "sync and read"), 0
        paths = [jute.buffer(b"/key-%03d-%03d" % (number, key)) for key in range(KEYS)]
        self._requests = cycle([self._request(load, path) for path in paths])

    @staticmethod
    def _request(load: str, path: bytes) -> bytes:
        def framed(kind: int, body: bytes) -> bytes:
            return jute.buffer(jute.integer(1) + jute.integer(kind) + path + body)

        if load == "create":
            return framed(jute.CREATE, jute.buffer(VALUE) + jute.OPEN_ACL + jute.integer(0))
        if load == "write":
            return framed(jute.SET_DATA, jute.buffer(VALUE) + jute.integer(-1))
        return (b"" if load == "read" else framed(SYNC, b"")) + framed(jute.GET_DATA, b"\0")

    def send(self) -> None:
        self._missing = self._replies
        self.socket.send(next(self._requests))

    def receive(self) -> bool:
        data = self.more()
        while len(data) >= 20 and len(data) >= (end := 4 + (data[2] << 8 | data[3])):
            if data[16:20] != b"\0\0\0\0":
                raise ConnectionError(f"error {int.from_bytes(data[16:20], signed=True)}")
            data = data[end:]
            self._missing -= 1
        self.rest = data
        return not self._missing

    def close(self) -> None:
        """End the session now, so that its expiry does not disturb a later load."""
        self.socket.sendall(jute.buffer(jute.integer(1) + jute.integer(CLOSE)))
        self.socket.recv(4096)
        super().close()


class Etcd(Client):
    """A connection of gRPC that sends `write`, `update` or `read`, which is linearizable.

    Like real clients, it names its headers once and refers to them by number afterwards.
    """

    def __init__(self, port: int, number: int, load: str) -> None:
        super().__init__(port)
        window = struct.pack(">I", (1 << 31) - 1 - 65535)
        self.socket.sendall(
            PREFACE + frame(SETTINGS, 0, 0, b"") + frame(WINDOW_UPDATE, 0, 0, window)
        )
        named = {
            b":path": b"/etcdserverpb.KV/" + METHODS.get(load, b"Put"),
            b":authority": b"localhost",
            b"content-type": b"application/grpc",
            b"te": b"trailers",
        }
        post_http = b"\x83\x86"
        first = post_http + b"".join(b"\x40" + literal(*each)[1:] for each in named.items())
        self._head, self._later = first, post_http + b"\xc1\xc0\xbf\xbe"
        value = b"" if load == "read" else b"\x12%c%b" % (len(VALUE), VALUE)
        messages = [b"\x0a\x0bkey-%03d-%03d%b" % (number, key, value) for key in range(KEYS)]
        self._bodies = cycle([struct.pack(">BI", 0, len(each)) + each for each in messages])
        self._stream, self._answer = -1, b""

    def _body(self) -> bytes:
        return next(self._bodies)

    def send(self) -> None:
        stream = self._stream = self._stream + 2
        head, body, self._head = self._head, self._body(), self._later
        self._answer = b""
        self.socket.send(
            header(len(head), HEADERS, END_HEADERS, stream)
            + head
            + header(len(body), DATA, END_STREAM, stream)
            + body
        )

    def receive(self) -> bool:
        data, at, done = self.more(), 0, False
        size = len(data)
        while at + 9 <= size and (end := at + 9 + (data[at + 1] << 8 | data[at + 2])) <= size:
            kind, flags = data[at + 3], data[at + 4]
            if kind == DATA:
                self._answer = data[at + 9 : end]
            elif kind == HEADERS:
                done = bool(flags & END_STREAM)
            elif kind in (SETTINGS, PING) and not flags & ACK:
                self.socket.sendall(
                    frame(kind, ACK, 0, data[at + 9 : end] if kind == PING else b"")
                )
            at = end
        if done and not self._answer:
            raise ConnectionError(f"an error: {data!r}")
        self.rest = data[at:]
        return done


class Updating(Etcd):
    """Writes as Kubernetes does: a transaction puts a key if its revision is the expected one."""

    _NUMBER = rb"[\x80-\xff]*[\0-\x7f]"
    _succeeded = re.compile(
        rb".{5}\n.(?:[^\x18]%b)*\x18(%b)(?:\x20%b)?\x10\x01" % ((_NUMBER,) * 3), re.DOTALL
    ).match
    """Finds the revision in the header of a response whose comparison held."""

    def __init__(self, port: int, number: int, load: str) -> None:
        super().__init__(port, number, load)
        self._key = delimited(1, b"/registry/%d" % time.time_ns())  # a new one for each client
        put = delimited(2, self._key + delimited(2, VALUE))
        self._branches = delimited(2, put) + delimited(3, delimited(1, self._key))
        self._compare = b"\x10\x02\x1a%b\x30" % self._key[1:]  # its mod_revision equals ...
        self._revision = b"\0"

    def _body(self) -> bytes:
        compare = self._compare + self._revision
        message = b"\n%c%b%b" % (len(compare), compare, self._branches)
        return len(message).to_bytes(5) + message

    def receive(self) -> bool:
        if not super().receive():
            return False
        if (found := self._succeeded(self._answer)) is None:
            raise ConnectionError(f"an update failed: {self._answer!r}")
        self._revision = found[1]
        return True


class Redis(Client):
    """A connection that sends SET, with the keys and values of the other loads."""

    def __init__(self, port: int, number: int) -> None:
        super().__init__(port)
        form = b"*3\r\n$3\r\nSET\r\n$11\r\nkey-%03d-%03d\r\n$%d\r\n%b\r\n"
        self._requests = cycle([form % (number, key, len(VALUE), VALUE) for key in range(KEYS)])

    def send(self) -> None:
        self.socket.send(next(self._requests))

    def receive(self) -> bool:
        if (reply := self.more()) != b"+OK\r\n":
            raise ConnectionError(f"an error: {reply!r}")
        return True


def fill(clients: Sequence[Client]) -> None:
    """Let each client send one request for each of its keys."""
    for _ in range(KEYS):
        for client in clients:
            client.send()
        for client in clients:
            while not client.receive():
                continue
    for client in clients:
        client.close()


def measure(clients: Sequence[Client], seconds: float) -> Measured:
    """Keep every client busy for `seconds`, after a short warm-up."""
    by_number = {client.socket.fileno(): client for client in clients}
    took_s: list[float] = []
    now = time.perf_counter
    begin_s, used_s = now() + WARM_UP_S, time.process_time()
    end_s = begin_s + seconds
    with select.epoll() as waiting:
        for number, client in by_number.items():
            waiting.register(number, select.EPOLLIN)
            client.began_s = now()
            client.send()
        while by_number:
            if not (ready := waiting.poll(PATIENCE_S)):
                raise TimeoutError(f"no server has answered for {PATIENCE_S} s")
            for number, _ in ready:
                client = by_number[number]
                if not client.receive():
                    continue
                now_s = now()
                if now_s >= end_s:
                    waiting.unregister(number)
                    del by_number[number]
                    continue
                if now_s >= begin_s:
                    took_s.append(now_s - client.began_s)
                client.began_s = now_s
                client.send()
    busy = (time.process_time() - used_s) / (WARM_UP_S + seconds)
    for client in clients:
        client.close()
    took_s.sort()
    count = len(took_s)
    p50_s, p99_s = (took_s[count * each // 100] if count else seconds for each in (50, 99))
    return Measured(count / seconds, 1000 * p50_s, 1000 * p99_s, busy)
