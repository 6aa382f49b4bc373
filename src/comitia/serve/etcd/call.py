"""One call of a client, whether it came by gRPC or as JSON."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable
from typing import TYPE_CHECKING

from comitia.machines.etcd import errors
from comitia.machines.etcd.errors import Code, Status
from comitia.machines.etcd.records import Record
from comitia.machines.reply import Failure
from comitia.service.outcome import NotExecuted, Reason, Unknown
from comitia.wire.etcd import Method
from comitia.wire.protobuf import Values

if TYPE_CHECKING:
    from comitia.serve.etcd.connection import Client

NOT_SENT = Status(Code.UNAVAILABLE, "there is no connection available")
"""The only error after which etcd's Go client repeats a write by itself."""
_LASTING = {Reason.DISK_FULL: errors.NO_SPACE, Reason.OUTDATED: errors.NOT_CAPABLE}


def status_of(outcome: Failure | NotExecuted | Unknown, writes: bool) -> Status:
    """Return the error for a command that failed or was given up."""
    if isinstance(outcome, Failure):
        return Status.of(outcome)
    if isinstance(outcome, Unknown):
        return errors.TIMED_OUT
    return _LASTING.get(outcome.reason, NOT_SENT if writes else errors.NO_LEADER)


def new_lease() -> int:
    """Return the ID for a lease whose client has chosen none."""
    return secrets.randbits(62) + 1


class Call:
    """A transport derives its own; all methods do nothing once the call is `over`."""

    client: Client
    method: Method
    request: Values
    """The request of a Range, whose later pages need it."""
    credentials = b""
    """See `comitia.machines.etcd.users`."""
    needs_leader = False
    """Whether the client wants a stream to end while this member knows of no leader."""
    over = False
    due = 0
    """The number of its commands that await their replies."""
    complete = False
    """Whether the client has sent its last request."""
    on_request: Callable[[Values], None] | None = None
    """Takes the requests of a watch."""
    on_end: Callable[[], object] | None = None
    """Called once when the call is over, for whatever reason."""

    def send(self, message: bytes) -> None:
        """Send one response; the call ends with it unless its method has many."""
        raise NotImplementedError

    async def send_list(self, first: bytes, pages: list[list[Record]], last: bytes) -> None:
        """Send the response to a Range, as fast as the client reads it, and end the call."""
        raise NotImplementedError

    def end(self, status: Status | None = None) -> None:
        """End the call, with an error or without."""
        raise NotImplementedError

    @property
    def congested(self) -> bool:
        """Return whether the client has so much to read that it should get no more."""
        raise NotImplementedError

    async def free(self) -> None:
        """Let others have a turn, and wait until the call is not `congested`."""
        await asyncio.sleep(0)
        if self.congested:
            freed = asyncio.Event()
            self.client.blocked[self] = freed.set
            await freed.wait()

    def ended(self) -> None:
        """Note that the call is over."""
        self.over = True
        if (on_end := self.on_end) is not None:
            self.on_end = self.on_request = None
            self.client.lasting.pop(self, None)
            self.client.blocked.pop(self, None)
            on_end()

    def last(self, on_end: Callable[[], object]) -> None:
        """The call lasts until something happens; `on_end` cleans up after it."""
        self.on_end = on_end
        self.client.lasting[self] = None
