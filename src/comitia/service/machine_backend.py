"""The backend of a front door whose machine shares a log with others."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence

from comitia._deprecated.members import old_members
from comitia.extension import USED, native
from comitia.machines.reply import Reply
from comitia.machines.state_machine import Command
from comitia.node.config import Config
from comitia.node.flow_control import FlowControl
from comitia.service.auth import Authenticator
from comitia.service.outcome import FailedOutcomes, NotExecuted, Reason, ReplyCallback
from comitia.service.quota import Quota, QuotaManager
from comitia.service.replicated import ReplicatedService
from comitia.system import service_reports

OUTDATED = NotExecuted(
    Reason.OUTDATED,
    "some member runs an older version that does not know this yet; `comitia status` tells which: "
    "upgrade it",
)


@old_members("glance")
class MachineBackend:
    """A `Backend` for one machine of `comitia.machines.multiplexer`."""

    def __init__(
        self,
        service: ReplicatedService,
        name: bytes,
        needs: int,
        guard: Authenticator,
        quotas: QuotaManager | None = None,
    ) -> None:
        """`name` is the state machine's name in the log, and empty for the primary one.

        Only members with the feature level `needs` have this state machine.  Until all do, as
        during an upgrade, its commands are refused.  That includes reads, which go through the log
        when keys of another state machine have expired.
        """
        self.service = service
        """The service that replicates all state machines of the log."""
        self._name, self._needs = name, needs
        self._prefix = [name] if name else []
        self._known = False  # the log says that all members have the state machine
        self.guard = guard
        """Authenticates the clients of the front end."""
        self.quotas = quotas
        self.quota = (quotas and quotas.by_name.get(name.decode())) or Quota(name.decode())
        """The size of this state machine's data, and its limit."""
        self.when_full: Callable[[Sequence[Command], int, ReplyCallback], None] = self.write_anyway
        """Takes all writes while the quota is full: the front door refuses those that need
        memory, in its own words, and passes the others to `write_anyway`.
        """

    def write(self, commands: Sequence[Command], size: int, done: ReplyCallback) -> None:
        """Execute `commands` through the log."""
        if self.quota.full:
            self.when_full(commands, size, done)
        elif self._known or self._admits(commands, done):
            self.service.write(self._named(commands), size, done)

    def write_anyway(self, commands: Sequence[Command], size: int, done: ReplyCallback) -> None:
        """Execute `commands` through the log, even if the quota is full."""
        if self._known or self._admits(commands, done):
            self.service.write(self._named(commands), size, done)

    def read(self, commands: Sequence[Command], size: int, done: ReplyCallback) -> None:
        """Execute `commands`, all of which only read."""
        if self._known or self._admits(commands, done):
            self.service.read(self._named(commands), size, done)

    def _named(self, commands: Sequence[Command]) -> Sequence[Command]:
        """Return `commands` behind the name of their machine."""
        packed = USED and self._prefix and native.pack(self._name, commands)
        return packed or [[*self._prefix, *each] for each in commands]

    def _admits(self, commands: Sequence[Command], done: ReplyCallback) -> bool:
        """Return whether all members have the machine; if not, `commands` are refused."""
        self._known = self.service.level >= self._needs
        if self.service.usable >= self._needs:
            return True
        asyncio.get_running_loop().call_soon(
            done, FailedOutcomes([OUTDATED] * len(commands), OUTDATED)
        )
        return False

    @property
    def outdated(self) -> bool:
        """Return whether commands are refused because some member lacks the machine."""
        return self.service.usable < self._needs

    def report(self, summary: service_reports.Summary, listens: bool) -> None:
        """Add to `summary` what all such machines have: size, quota, and the wait for an upgrade.

        That wait concerns nobody unless the front door `listens`.
        """
        summary.stored["size_bytes"] = self.quota.size
        if self.quota.limit:
            summary.stored["quota_bytes"] = self.quota.limit
        if self.quota.safe:
            summary.stored["safe_bytes"] = self.quota.safe
        if listens and self.outdated:
            summary.alarms[service_reports.OUTDATED] = (
                "its clients are refused until every member has a version that knows the service"
            )

    def read_local(self, command: Command) -> Reply:
        """Return the answer of this member's copy to a read, at once, however old it is.

        Do not call this while a batch is executed, and so not from callbacks for replies or
        changes.
        """
        return self.service.read_local([*self._prefix, *command])

    def left_ms(self, lease: bytes) -> int | None:
        """Return how long a lease lives unless it is renewed, as this member times it; None for an
        unknown name.
        """
        leases = self.service.leases
        return None if leases is None else leases.left_ms(b"%b\0%b" % (self._name, lease))

    @property
    def settings(self) -> Config:
        """Return the node's settings; a front door reads them when it opens, or later."""
        return self.service.settings

    @property
    def leads(self) -> bool:
        """Return whether this member leads, and so proposes all commands that are due by time."""
        return self.service.leads

    def sync(self, done: ReplyCallback) -> None:
        """Call `done`, without replies, once reads show all that was decided before this call."""
        self.service.sync(done)

    @property
    def level(self) -> int:
        """Return the feature level that reads may use."""
        return self.service.level

    @property
    def usable(self) -> int:
        """Return the feature level that writes may use."""
        return self.service.usable

    @property
    def intake(self) -> FlowControl:
        """Return the commands under way of clients at all front doors."""
        return self.service.intake

    def facts(self) -> Mapping[str, str | int]:
        """Return important facts about the state of the service, by name."""
        return self.service.facts()

    def stored(self) -> Mapping[str, str]:
        """Return how much this member stores, by machine."""
        return self.service.stored()
