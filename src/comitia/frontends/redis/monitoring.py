"""Statistics and alarms for operators: of Redis, and of the lock service that uses its port."""

from __future__ import annotations

from comitia.frontends.redis.maxmemory import MemoryLimiter
from comitia.machines.redis import Redis
from comitia.service.command_stats import CommandStats
from comitia.system.operator_statistics import Reporter, Summary

OOM = (
    "the data exceed maxmemory, and commands that store more are refused: delete keys, or raise it"
)
LOW_MEMORY = "memory runs out, and commands that store more are refused: delete keys, or add memory"


def add_to_summary(
    summary: Summary, stats: CommandStats, limiter: MemoryLimiter | None, out_of_memory: bool
) -> None:
    """Add Redis' request counts, data size and memory alarm to its listener's `summary`."""
    summary.totals = _requests(stats, of_locks=False) | summary.totals
    summary.totals["requests"] += summary.totals["failures"]
    if limiter is not None:
        limit, policy = limiter.limit
        if limit:  # the size of the data is estimated only under a limit
            summary.stored["size_bytes"] = limiter.stored
        if limit and policy == "noeviction":  # a cache is meant to be full
            summary.stored["quota_bytes"] = limit
    if out_of_memory:
        summary.alarms["OOM"] = LOW_MEMORY if limiter is not None and limiter.low_memory else OOM


class LockReporter(Reporter):
    """Reports the locks of `comitia.connect`, including elections, semaphores and barriers."""

    def __init__(self, databases: Redis, stats: CommandStats) -> None:
        self._databases, self._measures = databases, stats

    def summary(self) -> Summary:
        sessions, locks = self._databases.coordination.counts
        stored = {"sessions": sessions, "locks": locks}
        return Summary(port="redis", stored=stored, totals=_requests(self._measures, of_locks=True))


def _requests(stats: CommandStats, of_locks: bool) -> dict[str, int]:
    counted = []
    for name, figures in stats.commands.items():
        group = name.partition(b".")[0]
        locks = group.upper() == b"COORDINATION"
        if group not in stats.naming.machines and locks == of_locks:
            counted.append(figures)
    return {
        "requests": sum(each.calls for each in counted),
        "errors": sum(each.failed for each in counted),
    }
