"""The interface of a replicated state machine, which turns commands into replies.

Equal machines that apply the same batches in the same order stay equal, byte for byte, on every
computer: a machine uses no clock (each batch carries the time), no random numbers and no `hash()`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Protocol, runtime_checkable

from comitia._deprecated.members import old_members
from comitia.machines.reply import Reply

Command = Sequence[bytes]
"""A command's name and arguments; never empty."""

OnReplies = Callable[[Sequence[Reply]], None]
"""Called with replies as soon as they are ready, in order, several at a time, so that clients need
not wait for the whole batch.
"""
Told = OnReplies  # its name in released versions

Millis = int
"""Milliseconds since 1970, by cluster time: see `comitia.kernel.cluster_time`."""


@old_members("knows")
class StateMachine(Protocol):
    """The interface that sessions, services and tests rely on, whatever the machine stores."""

    @property
    def supported_level(self) -> int:
        """The newest feature level that this version supports."""

    @property
    def level(self) -> int:
        """The newest feature level that commands may use: every member that runs the
        machine supports it.
        """

    def apply(
        self,
        commands: Sequence[Command],
        time_ms: Millis = 0,
        origin: int = 0,
        told: OnReplies | None = None,
    ) -> list[Reply]:
        """Execute `commands` in order and return a reply for each; never raises for their content.

        The machine's time becomes the later of its own and `time_ms`.  `origin` is the member whose
        clients sent them; `told`, if given, receives all replies before this returns.
        """

    def read(
        self, commands: Sequence[Command], now_ms: Millis = 0, told: OnReplies | None = None
    ) -> list[Reply]:
        """Return the replies to `commands`, all of which only read; this changes nothing.

        `now_ms` affects only the remaining time to live that a reply shows, never which data exist.
        """

    def due(self, now_ms: Millis) -> bool:
        """Would any data expire by `now_ms`?  If so, apply a batch first."""

    def facts(self) -> Mapping[str, str]:
        """Return the amount of stored data, as text for people."""

    def forget(self, origin: int) -> None:
        """Release everything that clients of `origin` held open: its process has ended."""

    def digest(self) -> bytes:
        """Return 32 bytes that are equal for equal states and for no others."""

    def snapshot(self) -> Iterator[bytes]:
        """Return the state as it is now, in chunks, while `apply` goes on; one at a time.

        An empty chunk is no part of the state: it means that the next one is not ready yet.
        """

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state by the one in `chunks`; raises DecodeError if they hold none."""


@runtime_checkable
class ChangeSource(Protocol):
    """The further methods of a machine that reports its changes: see
    `comitia.service.change_stream`."""

    def follow(self, tell: Callable[[Sequence[Any] | None], None] | None) -> None:
        """Call `tell` with the changes that commands make, in their order, before their replies.

        `tell` receives None when changes are missing because the state was restored.  Passing None
        as `tell` ends the reports.  The state must not depend on whether anyone follows it.
        """


@runtime_checkable
class MemoryReporter(Protocol):
    """The further property of a machine whose data have a quota: see `comitia.service.quota`."""

    @property
    def footprint(self) -> int:
        """The approximate bytes of memory that the state takes here; it is asked after each turn.

        Members may differ in it, so no command may depend on it.
        """


@runtime_checkable
class Restorable(Protocol):
    """The further method of a machine whose clients remember numbers that it gave them."""

    def resume(self) -> None:
        """The state comes from a backup, and a new cluster begins with it.

        Clients may have seen later states, so no number that they got there may come again.  Only
        the time of the new cluster's batches can tell how far numbers must leap: the same backup
        may have been restored before, and the clock of the restoring computer may be wrong.
        """


@runtime_checkable
class LeaseOwner(Protocol):
    """The further methods of a machine that keeps leases: entries that end unless
    they are renewed.
    """

    def renewed(self) -> Sequence[tuple[bytes, int, Millis]]:
        """Return each lease that began or was renewed since the last call: its name, the number of
        the renewal, and its time to live.  The first call, also after `restore`, returns all.
        """

    def expire(self, name: bytes, renewal: int) -> Command | None:
        """Return the command that ends a lease unless it was renewed again; None if it was, or has
        ended."""


@runtime_checkable
class RenewalClassifier(Protocol):
    """The further method of a `LeaseOwner` machine whose renewals go ahead of other commands."""

    def renews(self, command: Command) -> bool:
        """Return whether `command` only keeps a session or lease alive.

        Such a command may overtake others, and is logged even while the disk takes no other writes.
        """
