"""The limit maxmemory: it weighs the stored data, and refuses commands or removes keys.

Every member refuses, before they reach the log, its clients' commands that may store no more.  Only
the leader removes keys: see `comitia.machines.redis.eviction`.

Without the limit, redis-server takes memory until the system ends it.  Here that would end all
members together, and their other services.  So a member then refuses those commands shortly before.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Sequence
from time import perf_counter
from typing import Final, cast

from comitia.frontends.redis.event_dispatch import databases_of
from comitia.machines.redis.eviction import GROUPS
from comitia.machines.redis.keyspace import SHARDS
from comitia.machines.reply import Reply
from comitia.service.backend import ignore_replies
from comitia.service.outcome import FailedOutcomes
from comitia.service.quota import QuotaManager
from comitia.service.replicated import ReplicatedService
from comitia.system.logging import Logger
from comitia.system.memory import capacity
from comitia.system.periodic import PeriodicTimer

CHECK_S: Final = 0.1
IDLE_CHECK_S: Final = 0.5
"""The pause between two checks while there is no limit, and `AMPLE_BYTES` of memory."""
AMPLE_BYTES: Final = 512 << 20
SLICE_S: Final = 0.002
"""How long one check may weigh data."""
FIRST_SLICE_S: Final = 0.05
"""How long the first check under a new limit may take."""
MAX_EVICTIONS: Final = 5000
"""The most keys removed at a time."""
SLACK_BYTES: Final = 16 << 20
"""While keys are being removed, the data may exceed the limit by this many bytes, and a quarter."""

log = Logger("comitia")


class MemoryLimiter:
    """The limits of one member."""

    def __init__(
        self, service: ReplicatedService, refuse_more: Callable[[bool], None], quotas: QuotaManager
    ) -> None:
        """`refuse_more` is told whether to refuse commands that need memory."""
        self._service, self._refuse_more, self._quotas = service, refuse_more, quotas
        self._databases = databases_of(service)
        self._sizes: dict[
            int, tuple[int, int]
        ] = {}  # by group of shards: bytes and keys at the last check
        self._next = 0
        self._removing = False
        self._spare = 0  # the bytes that the data may still take, at the last check
        self._check_timer = PeriodicTimer(self._pause_s, self.check)
        self.low_memory = False
        """Whether commands are refused because memory runs out, although there is no limit."""
        self.stored = 0
        """The approximate bytes of all keys and values."""
        self.evicted = 0
        """The number of keys that this member removed."""

    def start(self) -> None:
        """Begin the checks, in the loop of the service."""
        self._check_timer.start()

    def stop(self) -> None:
        """Stop checking."""
        self._check_timer.stop()

    @property
    def limit(self) -> tuple[int, str]:
        """Return the limit in bytes, 0 for none, and the policy."""
        return self._databases.limit

    @property
    def most_elements(self) -> int:
        """Return the most elements that a value may have, 0 for any number."""
        return self._databases.most_elements

    def _pause_s(self) -> float:
        return CHECK_S if self.limit[0] or self._spare < AMPLE_BYTES else IDLE_CHECK_S

    def _measure(self, group: int) -> tuple[int, str, int, int, int]:
        answer = self._service.read_local([b"WEIGH", b"%d" % group])
        return cast(tuple[int, str, int, int, int], answer)

    def check_soon(self) -> None:
        """The limit has changed: check it before the next client is served."""
        asyncio.get_running_loop().call_soon(self.check, FIRST_SLICE_S)

    def check(self, busy_s: float = SLICE_S) -> None:
        """Weigh some groups of shards, for this long, and react to the result."""
        most, policy = self.limit
        if not most:
            self._check_free_memory(busy_s)
            return
        self.low_memory, before = False, self.stored
        count = self._measure_some(busy_s)
        if 2 * self.stored > most and (read := self._databases.untold()):
            self._service.write(read, sum(sum(map(len, each)) for each in read), ignore_replies)
        over = self.stored - most
        removes = policy != "noeviction" and over > 0 and self._remove(over * count // self.stored)
        late = 0 < before < self.stored and self.stored > 1.25 * most + SLACK_BYTES
        self._refuse_more(over > 0 and (late or not removes))

    def _check_free_memory(self, busy_s: float) -> None:
        """Refuse commands while memory is short, unless the data are too few to be the cause.

        So deleting helps even if the process cannot return the memory to the system.
        """
        self._spare = self._quotas.spare()
        if self._spare < 0:
            self._measure_some(busy_s)
        else:  # nothing is weighed without a reason
            self._sizes.clear()
            self.stored = 0
        short = 2 * self.stored > capacity(self._quotas.memory)
        if short and not self.low_memory:
            figures = {"service": "redis", "bytes": self.stored, "memory": self._quotas.memory}
            log.error("out of memory: writes that need memory are refused", **figures)
        self.low_memory = short
        self._refuse_more(short)

    def _measure_some(self, busy_s: float) -> int:
        """Bring `stored` up to date; return the number of keys."""
        until_s = perf_counter() + busy_s
        for _ in range(GROUPS):
            _, _, count, weight, keys = self._measure(self._next)
            self._sizes[self._next] = weight, keys
            self._next = (self._next + 1) % GROUPS
            if perf_counter() > until_s:
                break
        seen = sum(keys for _, keys in self._sizes.values())
        weight = sum(weight for weight, _ in self._sizes.values())
        self.stored = weight * count // seen if seen else 0
        return count

    def _remove(self, count: int) -> bool:
        """Remove about `count` keys; return whether there are any that may be removed."""
        shard = random.randrange(SHARDS)
        asked = [b"VICTIMS", b"%d" % min(count + 1, MAX_EVICTIONS), b"%d" % shard]
        commands = cast(list[list[bytes]], self._service.read_local(asked))
        facts = self._service.facts()
        if commands and not self._removing and facts["leader"] == facts["member"]:
            self._removing = True
            size = sum(sum(map(len, command)) for command in commands)
            self._service.write(commands, size, self._removed)
        return bool(commands)

    def _removed(self, replies: Sequence[Reply] | FailedOutcomes) -> None:
        self._removing = False
        self.evicted += sum(reply for reply in replies if isinstance(reply, int))
