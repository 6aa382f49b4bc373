"""The client's part of read-only requests: PBFT, section 5.1.

All reads that arrive while replicas are asked form the next question.  A quorum must give the same
answer, and not only f + 1 as for ordered commands: `comitia.protocols.pbft.read_only` says why that
is enough.  If they do not, because of a write or a silent replica, the commands take their place in
the order like any other.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from comitia.bft.messages import ReplicaQuery, ReplicaReply, encode
from comitia.bft.replica_set import ReplicaSet
from comitia.bft.reply_quorum import ReplyQuorum
from comitia.kernel import BYTES_A_MS, NodeId
from comitia.machines.reply import Reply, unpack_replies
from comitia.machines.state_machine import Command
from comitia.service.batching.pending import PendingBatch
from comitia.service.outcome import ReplyCallback

AGREEMENT_TIMEOUT_S = 0.1
"""How long replicas may take to agree."""


class ReadOnlyRequests:
    """The reads of clients, and the replicas' answers."""

    def __init__(
        self,
        roster: ReplicaSet,
        ask: Callable[[bytes], None],
        answer: Callable[[PendingBatch, Sequence[Reply]], None],
        order: Callable[[PendingBatch], None],
    ) -> None:
        """`ask` all replicas of `roster`; `answer` clients, or `order` their reads."""
        self._roster = roster
        self._ask, self._answer, self._order = ask, answer, order
        self.waiting: PendingBatch | None = None
        """The reads that were not sent yet."""
        self._asked: PendingBatch | None = None
        self._replicas = 0
        self._number = 0
        self._poll = ReplyQuorum(roster.quorum)
        self._late: asyncio.TimerHandle | None = None
        self.answered = 0

    def add(
        self, commands: Sequence[Command], size: int, done: ReplyCallback, now_ms: int, before: int
    ) -> None:
        """Put `commands` into the next question; this many bytes were under way `before` them."""
        if self.waiting is None:
            self.waiting = PendingBatch(now_ms, before)
        self.waiting.add(commands, size, done)

    @property
    def due(self) -> bool:
        """Return whether there is a question to send, and none under way."""
        return self.waiting is not None and self._asked is None

    def begin(self, replicas: int, time_ms: int) -> None:
        """Ask `replicas`, which are all that are connected."""
        assert self.waiting is not None
        self._asked, self.waiting, self._replicas = self.waiting, None, replicas
        if replicas < self._roster.quorum:
            self._give_up()
            return
        self._number -= 1
        while self._roster.is_silent(self._number):
            self._number -= 1
        self._poll = ReplyQuorum(self._roster.quorum)
        self._wait()
        self._ask(
            encode(ReplicaQuery(self._number, self._asked.commands, time_ms, self._roster.epoch))
        )

    def _wait(self, size: int = 0) -> None:
        """Give replicas their time, and more while `size` bytes are on their way."""
        if self._late is not None:
            self._late.cancel()
        pause_s = AGREEMENT_TIMEOUT_S + size / BYTES_A_MS / 1000
        self._late = asyncio.get_running_loop().call_later(pause_s, self._on_late)

    def on_told(self, src: NodeId, told: ReplicaReply) -> None:
        """A replica has sent an answer."""
        if self._asked is None or told.timestamp != self._number:
            return
        agreed = self._poll.agreed
        packed = self._poll.add(src, told)
        if packed:
            self.answered += 1
            self._answer(self._end(), unpack_replies(packed))
        elif self._poll.agreed:
            if not agreed:
                self._wait(self._poll.size)
        elif self._poll.is_in_vain(self._replicas):
            self._give_up()

    def _on_late(self) -> None:
        if self._poll.agreed:
            self._roster.on_silence(self._number)
        self._give_up()

    def _give_up(self) -> None:
        self._order(self._end())

    def _end(self) -> PendingBatch:
        assert self._asked is not None
        gathered, self._asked = self._asked, None
        if self._late is not None:
            self._late.cancel()
            self._late = None
        return gathered
