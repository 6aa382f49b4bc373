"""The possible answers to a client's command: a reply, a question to the backend, or silence."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from comitia.machines.redis.command_spec import Command
from comitia.machines.reply import Reply
from comitia.service.outcome import FailedOutcomes

ResultCallback = Callable[[Reply | FailedOutcomes], None]
"""Called with the reply to one command, or with the fact that it was given up."""


class BackendCommand:
    """A command that only the backend can answer."""

    __slots__ = ("args", "finish", "last", "size", "writes")

    def __init__(
        self,
        args: Sequence[bytes],
        writes: bool,
        finish: Callable[[Reply], Reply] | None = None,
        size: int = 0,
        last: bool = False,
    ) -> None:
        self.args, self.writes = args, writes
        self.finish = finish
        """Turns the backend's reply into the one for the client."""
        self.size = size
        """The bytes of `args`, if known."""
        self.last = last
        """Whether later commands of the client depend on the reply."""


class BlockingCommand(BackendCommand):
    """A command that waits for its keys to be filled, for `ms`: see `blocked_clients.py`."""

    __slots__ = ("command", "ms")

    def __init__(self, command: Command, args: Sequence[bytes], ms: int) -> None:
        super().__init__(args, command.writes, last=True)
        self.command, self.ms = command, ms


class DeferredReply(BackendCommand):
    """A command that this member answers by itself, but not at once."""

    __slots__ = ("begin", "now")

    def __init__(self, begin: Callable[[ResultCallback], None], now: Reply) -> None:
        super().__init__((), False, last=True)
        self.begin = begin
        """Starts the work; it receives the callback for the reply."""
        self.now = now
        """The reply if waiting is not allowed, as in a transaction."""


class NoReply:
    """The client asked for no reply."""


NO_REPLY: Final = NoReply()
Action = Reply | BackendCommand | NoReply
