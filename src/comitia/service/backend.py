"""The whole interface between a front door and its backend, kept small on purpose.

The backend may be a replicated log (`comitia.service.replicated`), a protocol without a leader
(`comitia.service.leaderless_backend`), or replicas of which some may lie (`comitia.bft`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

from comitia.machines.reply import Reply
from comitia.machines.state_machine import Command
from comitia.node.application import Application, HostAPI
from comitia.node.config import TIMEOUT_MS, Config
from comitia.node.flow_control import FlowControl
from comitia.service.batching.polling import ClientPolling
from comitia.service.command_stats import CommandStats
from comitia.service.outcome import FailedOutcomes, NotExecuted, Reason, ReplyCallback

DEFAULT_SETTINGS = Config()
"""The value of each setting that an operator has not set."""


def ignore_replies(replies: Sequence[Reply] | FailedOutcomes) -> None:
    """A `ReplyCallback` for commands whose replies no client awaits."""


NO_MEMBER = NotExecuted(
    Reason.NOT_A_MEMBER,
    "this node is not a member of its cluster: it was removed, or not added yet; ask another",
)


def is_member(host: HostAPI) -> bool:
    """Return whether this node is a member of its cluster, as far as it knows."""
    view = host.view
    return host.node.id in (*view.voters, *view.learners)


class Backend(Protocol):
    """Executes commands; the commands of one call take effect together, in order."""

    def write(self, commands: Sequence[Command], size: int, done: ReplyCallback) -> None:
        """Execute `commands`, which arrived as roughly `size` bytes."""

    def read(self, commands: Sequence[Command], size: int, done: ReplyCallback) -> None:
        """Execute `commands`, all of which only read."""

    def sync(self, done: ReplyCallback) -> None:
        """Call `done`, without replies, once reads show all that was decided before this call."""

    @property
    def level(self) -> int:
        """Return the feature level that reads may use."""

    @property
    def usable(self) -> int:
        """Return the feature levels that writes may use, and the commands behind the next write."""

    @property
    def intake(self) -> FlowControl:
        """Return the clients' commands under way: while it is `full`, no more are read."""

    def facts(self) -> Mapping[str, str | int]:
        """Return important facts about the state of the service, by name."""

    def stored(self) -> Mapping[str, str]:
        """Return how much this member stores, as far as it knows, by database."""


class RefusingBackend:
    """A `Backend` that executes nothing, and answers every command with the same refusal."""

    level = usable = 0
    intake = FlowControl()  # stays empty

    def __init__(self, outcome: NotExecuted) -> None:
        self.outcome = outcome

    def write(self, commands: Sequence[Command], size: int, done: ReplyCallback) -> None:
        replies = FailedOutcomes([self.outcome] * len(commands), self.outcome)
        asyncio.get_running_loop().call_soon(done, replies)

    read = write

    def sync(self, done: ReplyCallback) -> None:
        self.write((), 0, done)

    def facts(self) -> Mapping[str, str | int]:
        return {}

    def stored(self) -> Mapping[str, str]:
        return {}


class BaseService(Application):
    """The common part of services: an `Application` for the host, a `Backend` for front doors."""

    def __init__(self, deadline_ms: int = TIMEOUT_MS) -> None:
        """A command that cannot be served in `deadline_ms` is given up."""
        super().__init__(FlowControl(deadline_ms))
        self.intake.give_up = lambda: self.tick(self.host.now_ms())
        self.polling = ClientPolling(self.intake)
        self.settings = Config()
        """The node's settings: the defaults, until a member sets its own before it starts."""
        self.stats = CommandStats()
        """Counts the clients' commands, and their durations."""
        self.no_writes: NotExecuted | None = None
        """The error for clients that write while the disk accepts no more data."""
        self.idle: Callable[[], None] = lambda: None
        """Called after each turn, even without any commands: frees a little memory."""

    def attach(self, host: HostAPI) -> None:
        """Set the host, before any client is served; until then values are only applied."""
        self.host = host

    def detach(self) -> None:
        """The host has ended, and no client is served any more: stop all checks."""

    @property
    def usable(self) -> int:
        return self.level

    def sync(self, done: ReplyCallback) -> None:
        """Call `done` soon: without a log, every read asks a quorum by itself."""
        asyncio.get_running_loop().call_soon(done, ())

    def stored(self) -> Mapping[str, str]:
        return {}

    def awaits_clients(self, heard: bool) -> bool:
        return self.polling.continues(heard)

    def after_turn(self) -> None:
        self.idle()

    def write_refused(self, reason: str | None) -> None:
        self.no_writes = None if reason is None else NotExecuted(Reason.DISK_FULL, reason)

    def tick(self, now_ms: int) -> None:
        """Give up the commands that have waited too long."""
        raise NotImplementedError
