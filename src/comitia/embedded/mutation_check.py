"""Detects queries that change the object, which makes members differ: only commands reach them all.

The first calls of each query are checked, and later calls now and then, so that checks cost a
hundredth of the time.  If a query has changed the object, the change is undone, then and after each
later call of this query.  An object that takes long to save is checked in a copy of the process,
where nothing is undone; `divergence.py` finds the changes missed here.
"""

from __future__ import annotations

import asyncio
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from comitia.embedded.fork_snapshot import CAN_FORK, run_in_fork
from comitia.embedded.serialization import SerializationError, TooManyEntries
from comitia.machines.state_machine import Command
from comitia.system.logging import Logger

if TYPE_CHECKING:
    from comitia.embedded.machine import ObjectMachine

ALWAYS_CHECKED = 20
"""The number of first calls of each query that are checked."""
PAUSE_FACTOR = 100
"""After a check that took some time, checks pause for this many times as long."""
MAX_INLINE_ENTRIES = 10_000
"""An object with more entries is checked in a copy of the process."""
POLL_S = 0.02
"""How often the member checks whether the copy has finished."""
REMEMBERED, REMEMBERED_BYTES = 256, 1000
"""How many queries are remembered, and how long each may be."""
FORK_TIMEOUT_S = 60
"""A query that hangs in a copy of the process, for another thread's lock, is ended then."""

log = Logger("comitia.embedded")


class MutationCheck:
    """Checks the queries of one member's object."""

    def __init__(self, machine: ObjectMachine) -> None:
        self._machine = machine
        self._seen: Counter[bytes] = Counter()
        self._careless: set[bytes] = set()
        self._rest_s = 0.0  # no checks before this time
        self._large = False
        self._copying: asyncio.Task[None] | None = None
        self.used = self.found = False
        """Whether there were queries, and any that changed the object, since the last look."""
        self.asked: dict[tuple[bytes, ...], None] = {}
        """The latest queries, with their arguments."""

    def watched(self, command: Command, call: Callable[[], bytes]) -> bytes:
        """Return the result of `call`, which executes the query `command`."""
        word, asked, self.used = command[0], self.asked, True
        if sum(map(len, command)) < REMEMBERED_BYTES:
            asked[tuple(command)] = None
            if len(asked) > REMEMBERED:
                del asked[next(iter(asked))]
        if word in self._careless:
            return self._looked(command, call)
        first = self._seen[word] < ALWAYS_CHECKED and not self._large
        if self._copying is not None or (time.monotonic() < self._rest_s and not first):
            return call()
        self._seen[word] += 1
        began_s = time.monotonic()
        try:
            return self._looked(command, call)
        finally:
            now_s = time.monotonic()
            self._rest_s = now_s + PAUSE_FACTOR * (now_s - began_s)

    def accuse(self) -> None:
        """Find out which of the latest queries change the object, because members differ."""
        for command in list(self.asked):
            if command[0] not in self._careless:
                self._looked(command, lambda command=command: self._machine.answer(command))  # type: ignore[misc]

    def _looked(self, command: Command, call: Callable[[], bytes]) -> bytes:
        machine = self._machine
        try:
            before = machine.values.pack(machine.object, MAX_INLINE_ENTRIES)
        except SerializationError:  # saving the object reports the problem
            return call()
        except TooManyEntries:
            self._large = True
            if self._copying is None and CAN_FORK and command[0] not in self._careless:
                self._look_in_copy(command, call)
            return call()
        reply = call()
        if self._state() != before:
            machine.object = machine.values.unpack(before)
            self._blame(command)
        return reply

    def _state(self) -> bytes:
        try:
            return self._machine.values.pack(self._machine.object)
        except SerializationError:
            return b""

    def _look_in_copy(self, command: Command, call: Callable[[], bytes]) -> None:
        def work() -> bytes:
            signal.signal(signal.SIGALRM, signal.SIG_DFL)
            signal.alarm(FORK_TIMEOUT_S)
            before = self._state()
            call()
            return b"changed" if self._state() != before else b""

        try:
            pieces = run_in_fork(work)
        except OSError as error:  # too little memory, for instance
            log.debug("queries are not looked at", reason=str(error))
        else:
            self._copying = asyncio.ensure_future(self._judged(command, pieces))

    async def _judged(self, command: Command, pieces: Iterator[bytes]) -> None:
        began_s = time.monotonic()
        try:
            while (piece := next(pieces, None)) == b"":
                await asyncio.sleep(POLL_S)
            if piece is not None:
                self._blame(command)
        except OSError as error:
            log.debug("queries are not looked at", reason=str(error))
        finally:
            now_s = time.monotonic()
            self._rest_s = now_s + PAUSE_FACTOR * (now_s - began_s)
            self._copying = None

    def _blame(self, command: Command) -> None:
        if command[0] in self._careless:
            return
        self._careless.add(command[0])
        self.found = True
        args, kwargs = self._machine.arguments(command)
        given = ", ".join(
            [*map(repr, args), *(f"{name}={each!r}" for name, each in kwargs.items())]
        )
        name = f"{self._machine.kind.__qualname__}{command[0].decode()}"
        log.error(
            f"{name} is a query, and changed the object when it was called with ({given:.200}): "
            "members differ by that; let it only look, or mark it @comitia.command"
        )
