"""Measures how long clients are not served after a node was killed: `comitia bench --protocol`."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Sequence

import hiredis

from comitia.clients.redis import RedisConnection
from comitia.system.addresses import Address

CLIENTS = 4
"""The number of clients at each surviving node."""
BEFORE_S, AFTER_S = 0.5, 1.5
WITHIN_S = 30.0
PAUSE_S = 0.002
"""The pause between a refusal and the next attempt."""


async def outage_ms(targets: Sequence[Address], kill: Callable[[], None]) -> float:
    """Return the longest time after `kill` in which no client at `targets` was served.

    Each client sets one key after the other, and tries again after a refusal.  Raises TimeoutError
    when no client is served any more.
    """
    watch = _Watch()
    clients = [
        asyncio.create_task(watch.client(at, number)) for at in targets for number in range(CLIENTS)
    ]
    try:
        await watch.served()
        await asyncio.sleep(BEFORE_S)
        kill()
        watch.begin()
        deadline_s = time.monotonic() + WITHIN_S
        await asyncio.sleep(AFTER_S)
        while watch.last_s < deadline_s - WITHIN_S + AFTER_S / 2:
            if time.monotonic() > deadline_s:
                raise TimeoutError(f"nobody was served for {WITHIN_S:.0f} s after a node died")
            await asyncio.sleep(0.05)
        await watch.served()
        return 1000 * watch.longest_s
    finally:
        for client in clients:
            client.cancel()
        await asyncio.gather(*clients, return_exceptions=True)


class _Watch:
    """The times at which clients were served."""

    def __init__(self) -> None:
        self.last_s = self.longest_s = 0.0
        self._served = asyncio.Event()

    def begin(self) -> None:
        """Start the measurement: the last answer before a node died counts as one at its death."""
        self.last_s, self.longest_s = time.monotonic(), 0.0

    async def served(self) -> None:
        """Wait until a client is served."""
        self._served.clear()
        async with asyncio.timeout(WITHIN_S):
            await self._served.wait()

    def _note(self) -> None:
        now_s = time.monotonic()
        self.longest_s = max(self.longest_s, now_s - self.last_s)
        self.last_s = now_s
        self._served.set()

    async def client(self, at: Address, number: int) -> None:
        """Set keys at `at` until cancelled."""
        command = [b"SET", b"outage:%d:%d" % (at.port, number), b"x"]
        while True:
            with contextlib.suppress(OSError):
                client = await RedisConnection.open(at, WITHIN_S)
                try:
                    await self._keep_asking(client, command)
                finally:
                    client.close()
            await asyncio.sleep(PAUSE_S)

    async def _keep_asking(self, client: RedisConnection, command: Sequence[bytes]) -> None:
        while True:
            [reply] = await client.execute(command)
            if isinstance(reply, hiredis.ReplyError):
                await asyncio.sleep(PAUSE_S)
            else:
                self._note()
