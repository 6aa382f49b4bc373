"""Keeps clients from seeing the writes that restoring a backup is bound to lose."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterator

from comitia.clients.errors import IndeterminateOutcome


class RequestGate:
    """Stands between the clients and the cluster, and is closed from a backup to its restoration.

    The backup then holds everything that any client has learnt, so every judge stays valid.
    """

    def __init__(self) -> None:
        self.closed_s: list[float] = []
        """The times at which the curtain has closed."""
        self._open = asyncio.Event()
        self._open.set()

    @property
    def act(self) -> int:
        """The number of the present act, from 0."""
        return len(self.closed_s)

    async def wait(self) -> int:
        """Wait until a client may send a request; return the number of the present act."""
        await self._open.wait()
        return self.act

    def check(self, act: int) -> None:
        """Raise Unknown unless a client may see the answer to a request that it sent in `act`."""
        if act != self.act:
            raise IndeterminateOutcome("a backup was taken meanwhile")

    @contextlib.contextmanager
    def closed(self) -> Iterator[None]:
        """Hold new requests back, and drop the answers to earlier ones."""
        self.closed_s.append(time.monotonic())
        self._open.clear()
        try:
            yield
        finally:
            self._open.set()
