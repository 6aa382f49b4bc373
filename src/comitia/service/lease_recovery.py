"""A member that has started asks the others how long the leases have left.

It would otherwise time every lease anew, and the locks of a dead program would never be freed while
members restart one after the other.  The others tell durations, so no clock is compared.

A name and a renewal may recur after a lease has ended.  So the answer must not be about an earlier
lease: only a member that has applied as much as the asker gives one, and it holds only for leases
that the asker has not seen renewed meanwhile.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from comitia.service.lease_deadlines import KnownLeases, LeaseDeadlines, RemainingTime
from comitia.service.replicated import ReplicatedService

TRIES, AGAIN_S = 10, 0.5
"""The others may lag behind, have no link to this member yet, or run a version that is silent."""
MAX_LEASES: Final = 20_000
"""An answer names at most this many leases, preferring those that end soon."""

_decode: Final = msgspec.msgpack.Decoder(list[RemainingTime]).decode


class LeaseRecovery:
    """Both sides of the question."""

    def __init__(self, service: ReplicatedService, present: Callable[[], LeaseDeadlines]) -> None:
        """`present` returns the deadlines, with the time and all renewals up to its call."""
        self._service, self._present = service, present
        self._running = False

    def start(self) -> None:
        """The member times its leases, and has caught up with the log."""
        self._running = True
        self._service.recalls.answer = self._answer
        self._ask(TRIES)

    def stop(self) -> None:
        """Neither ask nor answer any more."""
        self._running = False

    def _ask(self, tries: int) -> None:
        if self._running and tries and (known := self._present().known()):
            question = self._service.host.applied.to_bytes(8)
            self._service.recalls.ask(question, partial(self._told, known, tries))

    def _answer(self, question: bytes) -> bytes:
        if not self._running or self._service.host.applied < int.from_bytes(question):
            return b""
        return msgspec.msgpack.encode(self._present().left(MAX_LEASES))

    def _told(self, known: KnownLeases, tries: int, answers: list[bytes]) -> None:
        if not any(answers):
            asyncio.get_running_loop().call_later(AGAIN_S, self._ask, tries - 1)
        elif self._running:
            told = [each for answer in answers if answer for each in _decode(answer)]
            self._present().shorten(told, known)
