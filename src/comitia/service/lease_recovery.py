"""Lets a restarted member learn from the others how much time each lease has left.

It would otherwise restart every lease's timer, and the locks of a dead program would never be freed
during a rolling restart.  The others report durations, so no clock is compared with another.

A lease's name and renewal number may be reused after it has ended, so an answer must not refer to
an earlier lease.  Therefore a member answers only if it has applied at least as much of the log as
the restarted member.  The restarted member also ignores the reported time of any lease that was
renewed after it asked.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from comitia.service.lease_deadlines import KnownLeases, LeaseDeadlines, RemainingTime
from comitia.service.replicated import ReplicatedService

TRIES, RETRY_S = 10, 0.5
"""The query is repeated, because the others may lag, be unconnected, or run an older version."""
MAX_LEASES: Final = 20_000
"""An answer lists at most this many leases, preferring those that expire soon."""

_decode: Final = msgspec.msgpack.Decoder(list[RemainingTime]).decode


class LeaseRecovery:
    """Lets a restarted member ask the other members how much time each lease has left.  It also
    answers the same question from other members.
    """

    def __init__(self, service: ReplicatedService, present: Callable[[], LeaseDeadlines]) -> None:
        """`present` is a callback that returns this member's current lease deadlines."""
        self._service, self._present = service, present
        self._running = False

    def start(self) -> None:
        """Ask the other members how much time each lease has left, and begin to answer the same
        question from them.  Call this once this member has caught up with the log.
        """
        self._running = True
        self._service.lease_queries.answer = self._answer
        self._ask(TRIES)

    def stop(self) -> None:
        """Stop exchanging the remaining times of leases with other members."""
        self._running = False

    def _ask(self, tries: int) -> None:
        if self._running and tries and (known := self._present().known()):
            question = self._service.host.applied.to_bytes(8)
            self._service.lease_queries.ask(question, partial(self._on_answers, known, tries))

    def _answer(self, question: bytes) -> bytes:
        if not self._running or self._service.host.applied < int.from_bytes(question):
            return b""
        if (contents := self._service.contents) is not None and contents.doubtful:
            return b""  # a wrong time to live would end a lease early at a sound member
        return msgspec.msgpack.encode(self._present().left(MAX_LEASES))

    def _on_answers(self, known: KnownLeases, tries: int, answers: list[bytes]) -> None:
        if not any(answers):
            asyncio.get_running_loop().call_later(RETRY_S, self._ask, tries - 1)
        elif self._running:
            reported = [each for answer in answers if answer for each in _decode(answer)]
            self._present().shorten(reported, known)
