"""Decides whose input a busy member takes next, so that no client starves the others.

A member is busy while its commands in flight are as much work as it does in a moment
(`comitia.node.flow_control`), or when reading input has taken a slice of the loop's time.  Then:

- Short input goes first, without waiting: pings, renewals, new sessions, single commands.
- The ports take turns, so each service gets an equal share, however many clients flood another.
- The connections of one port take turns too, each with a slice of its input.

Connections with long replies take turns in the same way, with a slice of time of their own.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from time import perf_counter
from typing import Protocol

from comitia.node.flow_control import MAX_IN_FLIGHT_BYTES, FlowControl

SHORT = 512
"""Input of at most this many bytes goes first."""
BULK = 4 << 10
"""Input of more bytes is timed, and may be cut into slices of at least this size."""
FIRST = 32 << 10
"""The largest first slice of a turn; each further one is twice as large."""
SLICE_S = 0.01
"""How long connections may take input before the loop does its other work."""


class QueuedConnection(Protocol):
    """A connection with input: see `comitia.service.connection.ClientConnection`."""

    @property
    def port(self) -> object:
        """Return its port."""

    @property
    def intake(self) -> FlowControl:
        """Return the member's commands in flight."""

    def proceed(self) -> None:
        """Take the input, as far as the scheduler allows."""


class InputScheduler:
    """The connections of all ports that wait for their turn."""

    def __init__(self) -> None:
        self._ports: dict[object, deque[QueuedConnection]] = {}  # the next one first
        self._queued: set[QueuedConnection] = set()
        self._turn: QueuedConnection | None = None  # the connection whose turn it is
        self._slice = self._in_flight = 0  # its share, and the bytes in flight before its turn
        self._writers: deque[Callable[[], None]] = deque()
        self._spent_s = self._written_s = 0.0
        self._scheduled = False

    def allowance(self, connection: QueuedConnection, size: int) -> int:
        """Return how many of its `size` bytes a connection may take now, which may be 0."""
        intake = connection.intake
        if size <= SHORT and intake.size < 2 * MAX_IN_FLIGHT_BYTES:
            return size
        if not intake.full and self._spent_s < SLICE_S:
            if connection is not self._turn:
                if size <= BULK or not self._queued:
                    return intake.limit
            elif intake.size <= self._in_flight:  # a turn lasts until a request is complete
                self._slice *= 2
                return self._slice // 2
        return 0

    def enqueue(self, connection: QueuedConnection) -> None:
        """Let `connection` proceed when it is its turn."""
        if connection not in self._queued:
            self._queued.add(connection)
            self._ports.setdefault(connection.port, deque()).append(connection)
        if not connection.intake.full:
            self.wake()

    def spent(self, since_s: float) -> None:
        """A connection has been taking input since this value of `perf_counter`."""
        self._spent_s += perf_counter() - since_s
        if self._spent_s >= SLICE_S:
            self.wake()

    def write(self, writer: Callable[[], None], at_once: bool = False) -> None:
        """Call `writer` when it is its turn; with `at_once`, that may be now."""
        if at_once and not self._writers and self._written_s < SLICE_S:
            self._timed(writer)
        else:
            self._writers.append(writer)
            self.wake()

    def _timed(self, writer: Callable[[], None]) -> None:
        since_s = perf_counter()
        writer()
        self._written_s += perf_counter() - since_s

    def wake(self) -> None:
        """There may be room for more commands: go on in the next pass of the loop."""
        if not self._scheduled:
            self._scheduled = True
            asyncio.get_running_loop().call_soon(self._run)

    def _run(self) -> None:
        self._scheduled, self._spent_s, self._written_s = False, 0.0, 0.0
        for _ in range(len(self._writers)):
            if self._written_s >= SLICE_S:
                self.wake()
                break
            self._timed(self._writers.popleft())
        while self._ports and self._spent_s < SLICE_S:
            port, queue = next(iter(self._ports.items()))
            if (intake := queue[0].intake).full:
                return
            self._slice = min(max(intake.limit // (2 * len(queue)), BULK), FIRST)
            self._turn, self._in_flight = queue.popleft(), intake.size
            self._queued.remove(self._turn)
            del self._ports[port]
            if queue:
                self._ports[port] = queue
            try:
                self._turn.proceed()
            finally:
                self._turn = None
