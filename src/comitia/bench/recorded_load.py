"""The load of `comitia bench --record`: few keys, many clients, all calls and answers recorded."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Sequence
from random import Random

from comitia.clients.admin import credentials
from comitia.clients.errors import REQUEST_TIMEOUT_S, IndeterminateOutcome, RequestRefused
from comitia.clients.redis import RedisClient
from comitia.history.recorder import Recorder
from comitia.system.addresses import Address


class _Caller:
    """One client: it calls, waits and records, and moves to another node when it must."""

    def __init__(self, targets: Sequence[Address], recorder: Recorder, seed: int) -> None:
        self._recorder = recorder
        self._random = Random(seed)
        self._asking = RedisClient(lambda: targets, self._random)

    async def _call(self, process: int, value: str | None, key: str) -> bool | None:
        """Write `value`, or read if it is None; True: answered, False: refused, None: unknown."""
        note, writes = self._recorder.note, value is not None
        f = "write" if writes else "read"
        command = [b"SET", key.encode(), value.encode()] if value else [b"GET", key.encode()]
        note("invoke", process, f, value, key)
        try:
            reply = await self._asking.execute(*command)
        except (RequestRefused, IndeterminateOutcome) as error:
            unknown = isinstance(error, IndeterminateOutcome)
            note("info" if unknown else "fail", process, f, value, key)
            await asyncio.sleep(0.05)
            return None if unknown else False
        note("ok", process, f, value if writes else reply, key)
        return True

    async def begin(self, keys: int, processes: itertools.count[int]) -> None:
        """Write every key, so that no client reads values of an earlier run.

        Raises TimeoutError if no write of a key is answered.
        """
        until_s = time.monotonic() + REQUEST_TIMEOUT_S
        for key in (f"bench:{number}" for number in range(keys)):
            while await self._call(process := next(processes), f"{process}-first", key) is not True:
                if time.monotonic() > until_s:
                    raise TimeoutError(f"no SET of {key} was answered in {REQUEST_TIMEOUT_S:g} s")

    async def run(self, until_s: float, keys: int, processes: itertools.count[int]) -> None:
        random = self._random
        process = next(processes)
        for number in itertools.count():
            if time.monotonic() > until_s:
                break
            key = f"bench:{random.randrange(keys)}"
            value = f"{process}-{number}" if random.random() < 0.5 else None
            if await self._call(process, value, key) is None:
                process = next(processes)  # a process with an open call makes no further call
        self._asking.disconnect()


async def record(
    targets: Sequence[Address], clients: int, seconds: float, keys: int, recorder: Recorder
) -> None:
    """Let `clients` read and write `keys` keys at any of `targets`, recording everything in
    `recorder`.

    The keys are written first.  Raises OSError if no node listens, and TimeoutError if none
    answers.
    """
    _, writer = await credentials.open(targets[0])
    writer.close()
    processes = itertools.count(1)
    callers = [_Caller(targets, recorder, seed) for seed in range(clients)]
    await callers[0].begin(keys, processes)
    until_s = time.monotonic() + seconds
    await asyncio.gather(*(caller.run(until_s, keys, processes) for caller in callers))
