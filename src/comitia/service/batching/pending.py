"""Commands of many connections, gathered over one turn of the loop."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import chain, islice

from comitia.extension import Packed
from comitia.kernel import BYTES_A_MS
from comitia.machines.reply import Reply
from comitia.machines.state_machine import Command
from comitia.service.outcome import FailedOutcomes, NotExecuted, ReplyCallback, Unknown

MAX_BATCH = 1 << 20
"""A batch of this many bytes accepts no more commands; a single call may be longer."""

RESEND_MS = 500
"""How long a batch or a question waits before it is sent again; for a batch, doubled each time."""


class PendingBatch:
    """Commands in order, with the clients that wait for them."""

    __slots__ = (
        "_replies",
        "_told",
        "_waiting",
        "asked_ms",
        "awaited",
        "bytes_ahead",
        "commands",
        "level",
        "sifted",
        "since_ms",
        "size",
        "syncs",
    )

    def __init__(self, since_ms: int = 0, bytes_ahead: int = 0) -> None:
        self.commands: list[Command] | Packed = []
        """They stay packed as long as all of them arrive so."""
        self._waiting: list[
            tuple[int, ReplyCallback]
        ] = []  # the number of commands, and their callback
        self.awaited = False
        """Whether any client waits for this."""
        self.syncs = 0
        """The number of clients that wait for it without any command."""
        self._told = 0  # how many of them have their replies
        self._replies: Sequence[Reply] = ()  # the first replies for the client whose turn it is
        self.sifted = 0
        """The number of calls that `move_to` has looked at, and left here."""
        self.size = 0
        """Its approximate size in bytes."""
        self.since_ms = since_ms
        """The arrival of the first command."""
        self.bytes_ahead = bytes_ahead
        """The number of bytes under way at that moment."""
        self.level = 0
        """The feature level that its commands may use, if one of them sets it."""
        self.asked_ms = 0
        """For reads: when the protocol was asked."""

    def has_room(self, size: int) -> bool:
        """Return whether there is room for `size` more bytes."""
        return self.size + size <= MAX_BATCH

    def add(self, commands: Sequence[Command], size: int, done: ReplyCallback) -> None:
        """Add the commands of one connection."""
        if self.commands or type(commands) is not Packed:
            self.commands += commands  # type: ignore[operator]  # both types have +=
        else:
            self.commands = commands
        self._waiting.append((len(commands), done))
        self.size += size
        self.awaited = True

    def add_sync(self, done: ReplyCallback) -> None:
        """Add a client that only waits."""
        self._waiting.append((0, done))
        self.syncs += 1
        self.awaited = True

    def move_to(self, other: PendingBatch, goes: Callable[[Command], bool]) -> None:
        """Move to `other` the calls of which every command `goes`; they keep their order."""
        if self.sifted == len(self._waiting) or self.level:  # the level precedes its commands
            return
        commands, waiting, size = [*self.commands], self._waiting, self.size
        kept: list[Command] = []
        self._waiting, at = [], 0
        for place, (count, done) in enumerate(waiting):
            call, at = commands[at : at + count], at + count
            wanted = call and place >= self.sifted and all(map(goes, call))
            if wanted and other.has_room(moved := min(sum(map(len, chain(*call))), size)):
                other.since_ms = min(other.since_ms, self.since_ms)
                other.add(call, moved, done)
                size -= moved
            else:
                kept += call
                self._waiting.append((count, done))
        if len(kept) < len(commands):
            if not self._waiting:  # `moved` is an estimate, but the intake gets back every byte
                other.size, size = other.size + size, 0
            self.commands, self.size, self.awaited = kept, size, bool(self._waiting)
        self.sifted = len(self._waiting)

    def wrap_callbacks(
        self, tell: Callable[[ReplyCallback, Sequence[Reply] | FailedOutcomes], None]
    ) -> None:
        """Pass all replies to the clients through `tell`."""
        self._waiting = [(count, partial(tell, done)) for count, done in self._waiting]

    def asked(self) -> Iterator[tuple[Command, object]]:
        """Yield each command with its sender: the object whose method receives the reply."""
        commands = iter(self.commands)
        for count, done in self._waiting:
            asker = getattr(done, "__self__", None)
            for command in islice(commands, count):
                yield command, asker

    def fail(self, outcome: NotExecuted | Unknown, behind: NotExecuted) -> None:
        """Give each client this `outcome` for its commands, and for those `behind` them."""
        for count, done in self._waiting[self._told :]:
            done(FailedOutcomes([outcome] * count, behind))

    def answer(self, replies: Sequence[Reply]) -> None:
        """Pass on the next `replies`; a client with several commands gets them together."""
        if self._replies:
            replies = [*self._replies, *replies]
        told, begin, last = self._told, 0, len(replies)
        for count, done in islice(self._waiting, told, None):
            if (end := begin + count) > last:
                break
            done(replies[begin:end])
            told, begin = told + 1, end
        self._told, self._replies = told, replies[begin:]
        assert told < len(self._waiting) or begin == last, f"{last - begin} replies too many"


class InFlightBatch:
    """A batch on its way through the log."""

    __slots__ = ("copies", "gathered", "refused", "resend_ms", "sends", "sent_s", "sequence")

    def __init__(self, sequence: int, gathered: PendingBatch) -> None:
        self.sequence, self.gathered = sequence, gathered
        self.copies = 0
        """How many copies were sent and not refused: if none, it was certainly not executed."""
        self.refused = False
        """Whether the latest copy was refused."""
        self.sent_s = 0.0
        """When the latest copy was sent, on the monotonic clock."""
        self.sends = 0
        self.resend_ms = 0
        """When to send the next copy."""

    def sent(self, now_ms: int) -> None:
        """A copy is being sent."""
        self.sent_s = time.monotonic()
        self.copies += 1
        self.refused = False
        # A large batch takes long on its way: a second copy would delay the first.
        self.resend_ms = now_ms + (RESEND_MS << self.sends) + self.gathered.size // BYTES_A_MS
        self.sends = min(self.sends + 1, 5)
