"""Quotas: how much memory the data of each service may take.

A member checks its own clients' writes before they reach the log, so no machine knows of a quota,
and members with different settings or versions stay equal.  Writes that are under way when a quota
is reached still take effect.

A quota is the least that any member has set.  Without a setting, the services in use get equal
shares of what the member with the least memory can hold.  That default is at least `GROWTH` times
what the service held when all members first knew of quotas, which the log records once
(`comitia.machines.quota_baseline`); until then there is no default.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence, Set
from functools import partial
from typing import Final

from comitia.machines import quota_baseline
from comitia.machines.multiplexer import Multiplexer, find_machine
from comitia.machines.quota_baseline import QuotaBaseline
from comitia.machines.reply import Reply
from comitia.machines.state_machine import MemoryReporter
from comitia.node.transport.peer_status import MemoryReport
from comitia.service.outcome import FailedOutcomes
from comitia.service.replicated import ReplicatedService
from comitia.system.logging import Logger
from comitia.system.memory import capacity, memory_left, memory_limit
from comitia.system.periodic import PeriodicTimer

GROWTH: Final = 2
CHECK_S: Final = 1.0
MARGIN, MARGIN_PART = 96 << 20, 16
"""Data without a quota leave this much memory free, or one in so many bytes if that is more, ..."""
MAX_RESERVED: Final = 256 << 20
"""... and up to this much of the quotas that services with data have not used up."""

log = Logger("comitia")


class Quota:
    """The quota of one service, as this member sees it."""

    def __init__(self, name: str, machine: MemoryReporter | None = None) -> None:
        self.name, self._machine = name, machine
        self.limit = 0
        """The most bytes; 0 while there is no limit."""
        self.safe = 0
        """The usual default, if the limit is above it because the data are older than the quota."""
        self.full = False
        """Whether writes that need memory are refused, as of the end of the last turn."""
        self._told_full = False
        self.alarmed: Callable[[], bool] = lambda: False
        """Returns whether the service refuses such writes until an operator has acted."""

    @property
    def size(self) -> int:
        """Return the bytes of memory that the service's data take."""
        return 0 if self._machine is None else self._machine.footprint

    @property
    def exceeded(self) -> bool:
        """Return whether the data are beyond the limit."""
        return 0 < self.limit < self.size

    def use_default(self, share: int, held: int) -> None:
        """No member sets the limit; the service `held` this much when quotas came."""
        self.limit = max(share, GROWTH * held)
        if self.limit > share and not self.safe:
            log.warning(
                "the data are older than their quota, and may outgrow the members' memory",
                service=self.name,
                quota=self.limit,
                safe=share,
                advice=f"add memory, or delete data and set {self.name}_quota_bytes",
            )
        self.safe = share if self.limit > share else 0

    def check(self) -> None:
        """The data or the limit may have changed."""
        self.full = self.exceeded or self.alarmed()

    def tell_operator(self) -> None:
        """Log a change of `full`; not at each check, since a size may hover at the limit."""
        if self.full == self._told_full:
            return
        self._told_full = self.full
        figures = {"service": self.name, "bytes": self.size, "quota": self.limit}
        if self.full:
            log.error("out of quota: writes that need memory are refused", **figures)
        else:
            log.info("within the quota again", **figures)


class QuotaManager:
    """The quotas of all services that share the log of one member."""

    def __init__(self, service: ReplicatedService) -> None:
        self._service, machine = service, service.machine
        shared = machine if isinstance(machine, Multiplexer) else None
        self._multiplexer = shared
        self._quotas = {
            name: Quota(name.decode(), each)
            for name, each in (shared.others.items() if shared else ())
            if isinstance(each, MemoryReporter)
        }
        self.by_name = {quota.name: quota for quota in self._quotas.values()}
        """The quota of each service whose machine knows its size."""
        self.memory = 0
        """The least memory of any member."""
        self._record = find_machine(machine, QuotaBaseline) or QuotaBaseline()
        self._seen = (0, 0)  # the numbers of used machines and of records, at the last look
        self._recording = False
        self._looking = PeriodicTimer(lambda: CHECK_S, self.look)

    @property
    def _used(self) -> Set[bytes]:
        """The names of the secondary state machines that have executed a command."""
        return self._multiplexer.used if self._multiplexer else frozenset()

    def announce(self) -> MemoryReport:
        """Tell the other members, with each report, about this one's memory and settings."""
        settings = self._service.settings
        given = {name: getattr(settings, f"{name}_quota_bytes", 0) for name in self.by_name}
        served = tuple(name for name in settings.listens() if name in self.by_name)
        own = MemoryReport(
            memory_limit(), {name: most for name, most in given.items() if most}, served
        )
        self._service.memory = own
        return own

    def start(self) -> None:
        """The member serves clients."""
        self._service.on_change = self._changed
        self._looking.start()
        self.look()

    def stop(self) -> None:
        """The member serves no more clients."""
        self._looking.stop()

    def look(self) -> None:
        """Work out the limits anew: members come and go, and so do their limits."""
        used, held = self._used, self._record.held
        self._seen = len(used), len(held)
        members = [self.announce(), *self._service.host.memories]
        self.memory = min(member.limit for member in members)
        served = {name.encode() for member in members for name in member.served}
        share = capacity(self.memory) // max(len(self._quotas.keys() & (served | used)), 1)
        for name, quota in self._quotas.items():
            given = [each.quotas[quota.name] for each in members if quota.name in each.quotas]
            if given or (name in used and name not in held):
                quota.limit, quota.safe = min(given, default=0), 0
            else:
                quota.use_default(share, held.get(name, 0))
            quota.check()
            quota.tell_operator()

    def spare(self) -> int:
        """Return the bytes that data without a quota may still take; it may be less than none.

        All members hold the same data, so this member's use stands for that of the smallest.
        """
        used = [quota for name, quota in self._quotas.items() if name in self._used]
        promised = sum(max(quota.limit - quota.size, 0) for quota in used)
        margin = max(MARGIN, self.memory // MARGIN_PART)
        return memory_left(self.memory) - margin - min(promised, MAX_RESERVED)

    def _changed(self) -> None:
        used, held = self._used, self._record.held
        if self._seen != (len(used), len(held)):
            self.look()
        for name in used:
            if (quota := self._quotas.get(name)) is not None:
                quota.check()
                if name not in held:
                    self._begin_record(quota)

    def _begin_record(self, quota: Quota) -> None:
        """Let the log record what a service holds, once all members can."""
        service = self._service
        if service.leads and service.level >= quota_baseline.NEEDS and not self._recording:
            self._recording = True
            service.sync(partial(self._record_size, quota))  # a new leader may be behind

    def _record_size(self, quota: Quota, synced: Sequence[Reply] | FailedOutcomes) -> None:
        if type(synced) is FailedOutcomes:
            self._recorded(synced)
        else:
            command = [quota_baseline.NAME, b"HELD", quota.name.encode(), b"%d" % quota.size]
            self._service.write([command], 64, self._recorded)

    def _recorded(self, replies: Sequence[Reply] | FailedOutcomes) -> None:
        self._recording = False  # after a failure, the next change tries again
