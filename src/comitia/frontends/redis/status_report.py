"""The figures and alarms of Redis and of the locks, which share a port."""

from __future__ import annotations

from typing import TYPE_CHECKING

from comitia.machines.redis import Redis
from comitia.service.command_stats import CommandStats
from comitia.system.service_reports import Reporter, Summary

if TYPE_CHECKING:
    from comitia.frontends.redis.shared_state import ServerState

OOM = (
    "the data exceed maxmemory, and commands that store more are refused: delete keys, or raise it"
)
LOW_MEMORY = "memory runs out, and commands that store more are refused: delete keys, or add memory"


def add_to_summary(summary: Summary, door: ServerState) -> Summary:
    """Add the figures of Redis to those of its port."""
    summary.local["blocked_clients"] = len(door.room) + len(door.pause)
    summary.totals = _requests(door.stats, of_locks=False) | summary.totals
    summary.totals["requests"] += door.failures
    if door.bounds is not None:  # registers have no member that knows all keys
        summary.stored["keys"] = door.keys
        limit, policy = door.bounds.limit
        if limit:  # the data are weighed only then
            summary.stored["size_bytes"] = door.bounds.stored
        if limit and policy == "noeviction":  # a cache is meant to be full
            summary.stored["quota_bytes"] = limit
    if door.tight:
        summary.alarms["OOM"] = LOW_MEMORY if door.bounds is not None and door.bounds.short else OOM
    return summary


class LockReporter(Reporter):
    """The service behind `comitia.connect`; elections, semaphores and barriers count as locks."""

    def __init__(self, databases: Redis, measures: CommandStats) -> None:
        self._databases, self._measures = databases, measures

    def summary(self) -> Summary:
        sessions, locks = self._databases.coordination.counts
        stored = {"sessions": sessions, "locks": locks}
        return Summary(port="redis", stored=stored, totals=_requests(self._measures, of_locks=True))


def _requests(measures: CommandStats, of_locks: bool) -> dict[str, int]:
    counted = []
    for name, figures in measures.commands.items():
        group = name.partition(b".")[0]
        locks = group.upper() == b"COORDINATION"
        if group not in measures.naming.machines and locks == of_locks:
            counted.append(figures)
    return {
        "requests": sum(each.calls for each in counted),
        "errors": sum(each.failed for each in counted),
    }
