"""Calls are handled in rounds, with one sync of the disks per round.

Threads of a program wait for an answer and then call again.  If each command went its own way,
disks would sync a few at a time, and every answer would wait for the earlier syncs.  So commands
that arrive during a round go together in the next; and callers that were just answered get a moment
to call again.  A member does this with its callers (`Gathering`), and the leader with the batches
of all members (`Rounds`).

Between distant members, where a message takes most of a round, no command waits for another.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable

from comitia.kernel import Propose
from comitia.machines.sessions import Batch, SessionTable
from comitia.service.proposals import STUCK_S, ProposalQueue

SHARE = 4
"""Callers that got an answer have this part of a round to call again."""
SHORTEST_S = 0.001
"""A shorter wait is not worth a timer."""
PATIENCE = 4
"""Callers that take this many times as long as a recent round are not waited for."""
LONGEST_S = 0.25


class Gathering:
    """Decides when a member takes the commands of its callers; in its loop, except `due`."""

    def __init__(self, take: Callable[[], None], alone: Callable[[], bool]) -> None:
        """`take` is called when it is time.

        `alone` returns whether each command goes its own way, without waiting for others.
        """
        self._take, self._alone = take, alone
        self._expected = 0.0  # wait for at least this many, unless `_timer` is over
        self._timer: asyncio.TimerHandle | None = None
        self._under_way = self._answered = 0
        self._began_s = self._round_s = 0.0

    def due(self, waiting: int) -> bool:
        """Return whether to take so many at once; else `take` is called soon.  For any thread."""
        return waiting >= self._expected

    def taken(self, commands: int) -> None:
        """This many commands were handed in."""
        self._under_way += commands
        self._began_s = time.monotonic()
        if not self._under_way or self._alone():
            self._wait(0, 0.0)
        else:
            self._wait(math.inf, max(LONGEST_S / 10, PATIENCE * self._round_s))

    def answered(self, waiting: int) -> None:
        """One more command has its answer, and this many are waiting."""
        self._under_way -= 1
        self._answered += 1
        if not self._under_way:
            self._round_s += (time.monotonic() - self._began_s - self._round_s) / 8
            self._wait(self._answered + waiting, max(SHORTEST_S, self._round_s / SHARE))
            self._answered = 0

    def _wait(self, expected: float, seconds: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if expected:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(min(seconds, LONGEST_S), self._over)
        self._expected = expected  # last: a caller that sees it relies on the timer

    def _over(self) -> None:
        self._wait(0, 0.0)
        self._take()


class Rounds(ProposalQueue):
    """Proposes the batches of all members together; see `ProposalQueue`."""

    def __init__(self, sessions: SessionTable, way_s: Callable[[], float]) -> None:
        """`way_s` returns how long a message takes to another member and back."""
        super().__init__(sessions)
        self._way_s = way_s
        self._round_s = self._began_s = self._decided_s = 0.0
        self._expected = 0  # the waiting batches
        self._last = 0  # the number of batches in the round before
        self._begins = False

    @property
    def distant(self) -> bool:
        """Return whether a message takes most of a round."""
        return 2 * self._way_s() > self._pace_s

    def answers_soon(self) -> bool:
        """Return False: callers' commands arrive in groups already, so nothing has to wait here."""
        return False

    def proposals(self) -> list[Propose]:
        """Return all waiting batches of the members, once nothing is undecided."""
        if not self.has_proposals:
            return []
        self._begins = True
        found = super().proposals()
        self._begins = False
        self._last, self._began_s = len(found), time.monotonic()
        return found

    def _waits(self, now_s: float) -> bool:
        """Unlike a service's leader, this one waits for small batches and slow disks, too."""
        if self._begins or self.distant:
            return False
        if self._proposed and now_s < self._moved_s + STUCK_S:
            return True
        left_s = self._decided_s + self._round_s / SHARE - now_s
        if len(self.held) < self._expected and left_s > SHORTEST_S:
            self._wake_in(left_s)
            return True
        return False

    def decided(self, size: int, batch: Batch | None = None) -> None:
        """A value of `size` bytes was decided, or refused."""
        under_way = self._proposed
        super().decided(size, batch)
        if under_way and not self._proposed:
            self._decided_s = time.monotonic()
            self._round_s += (self._decided_s - self._began_s - self._round_s) / 8
            self._expected = self._last + len(self.held)
