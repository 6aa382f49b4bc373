"""One connection: its first bytes tell whether the client speaks gRPC or sends JSON.

Calls are independent of each other, so the connection goes on reading while some await replies.
The commands in one piece of input go to the log together, and their replies leave in one write.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from comitia.machines.etcd import errors
from comitia.machines.machine import Command
from comitia.serve.etcd.call import Call, status_of
from comitia.serve.etcd.gateway import Gateway
from comitia.serve.etcd.grpc import Grpc
from comitia.service.connection import Connection
from comitia.service.gathering import MAX_BATCH
from comitia.wire.http2 import PREFACE

if TYPE_CHECKING:
    from comitia.serve.etcd.services import Services

LISTS = 8
"""The number of long lists that are sent to one client at a time."""
_REPLY = (tuple, list)


class Speech(Protocol):
    """The protocol of a connection."""

    def feed(self, data: bytes) -> bool:
        """Handle the client's bytes; return whether there may be something to `flush`."""

    def flush(self) -> None:
        """Write what the client can take."""

    def leave(self) -> None:
        """Accept no more calls."""

    def close(self) -> None:
        """The connection has ended, and with it all calls."""


class Client(Connection):
    """A connection with its calls."""

    __slots__ = (
        "_first", "_portions", "_sizes", "_speech", "answering", "blocked", "certified",
        "due", "lasting", "lists", "services",
    )  # fmt: skip

    def __init__(self, services: Services) -> None:
        super().__init__(services.door)
        self.services = services
        self.certified = b""
        """The common name of the client's certificate, if it has shown one."""
        self.lasting: dict[Call, None] = {}
        """The calls that wait for something other than the reply to a command."""
        self.blocked: dict[Call, Callable[[], None]] = {}
        """The congested calls, each with the function that continues it."""
        self.answering = False
        """Whether `flush` follows the responses that are being sent."""
        self.lists = asyncio.Semaphore(LISTS)
        self._speech: Speech | None = None
        self._first = b""
        # The commands that go to the backend together, and their calls, by whether they write.
        self._portions: dict[bool, tuple[list[Command], list[Call]]] = {}
        self._sizes = [0, 0]  # the bytes of each portion
        self.due = 0
        """The number of portions that await their replies."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if certificate := transport.get_extra_info("peercert"):
            subject = dict(pair for part in certificate["subject"] for pair in part)
            self.certified = subject.get("commonName", "-").encode()
        self.services.welcome()

    def connection_lost(self, exc: Exception | None) -> None:
        speech, self._speech = self._speech, None
        if speech is not None:
            speech.close()
        super().connection_lost(exc)

    @property
    def choked(self) -> bool:
        """Return whether the client does not read."""
        return self._choked

    def take(self, data: bytes) -> None:
        if self._speech is None:
            data, self._first = self._first + data, b""
            if len(data) < 4 and PREFACE.startswith(data):
                self._first = data
                return
            self._speech = Grpc(self) if data[:4] == PREFACE[:4] else Gateway(self)
        unwritten = self._speech.feed(data)
        if self._portions:
            self.hand_in()
        if unwritten or self.blocked:
            self.flush()

    def submit(self, call: Call, command: Command, size: int, writes: bool) -> None:
        """Note a command for `hand_in`; its reply goes to the client."""
        call.due += 1
        if writes in self._portions:
            commands, calls = self._portions[writes]
            commands.append(command)
            calls.append(call)
            self._sizes[writes] += size
        else:
            self._portions[writes] = [command], [call]
            self._sizes[writes] = size
        if self._sizes[writes] > MAX_BATCH:
            self.hand_in()

    def hand_in(self) -> None:
        """Give the noted commands to the backend."""
        backend = self.services.backend
        while self._portions:
            writes, (commands, calls) = self._portions.popitem()
            self.due += 1
            done = partial(self.answer, calls, writes)
            if writes:
                backend.write(commands, self._sizes[True], done)
            else:
                backend.read(commands, self._sizes[False], done)

    def answer(self, calls: list[Call], writes: bool, outcomes: Sequence[Any]) -> None:
        """Respond to the `calls` of one portion."""
        services, self.answering = self.services, True
        for at, call in enumerate(calls):
            call.due -= 1
            if isinstance(outcome := outcomes[at], _REPLY):
                services.respond(call, outcome)
                if call.complete and call.method.many_requests and not call.due:
                    call.end()
            else:
                call.end(status_of(outcome, writes))
        self.due -= 1
        self.answering = False
        self.flush()
        if self.busy and not self.due:
            self.busy = False
            asyncio.get_running_loop().call_soon(self.proceed)

    def flush(self) -> None:
        if self._speech is not None:
            self._speech.flush()
        if self.blocked and not self._choked:
            for call in [call for call in self.blocked if not call.congested]:
                self.blocked.pop(call)()

    def left(self) -> None:
        """End the calls that could last for ever; the others get their replies first."""
        if self._speech is not None:
            self._speech.leave()
        for call in list(self.lasting):
            call.end(errors.STOPPED)
        self.busy = self.due > 0
        self.flush()
