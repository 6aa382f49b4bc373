"""The client's part: PBFT, section 4.1.

All commands that arrive while a batch is under way form the next one, so a client has one request
under way, as in the paper.  It goes to every replica; a reply counts when f + 1 replicas have given
the same one, since one of them is correct, or when a quorum has given it tentatively (section 5.1).
A client without an answer repeats the request to all.  Commands that only read have no place in the
order: see `read_only.py`.

**Differs** from the paper in that the request goes to all replicas at once, and not only to the
primary: its backups wait for it from the beginning.  So a primary that does nothing is replaced
sooner.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Protocol

import msgspec

from comitia.bft.messages import (
    LEVEL,
    MEMBERSHIP_QUERY,
    SEQUENCE_BITS,
    ReplicaInfo,
    ReplicaQuery,
    ReplicaReply,
    decode_reply,
    encode,
    timestamp,
)
from comitia.bft.read_only import ReadOnlyRequests
from comitia.bft.replica_set import ReplicaSet
from comitia.bft.reply_quorum import ReplyQuorum
from comitia.kernel import BYTES_A_MS, NodeId
from comitia.machines.reply import Reply, unpack_replies
from comitia.machines.sessions import Batch, encode_batch
from comitia.machines.state_machine import Command
from comitia.node.config import TIMEOUT_MS
from comitia.node.flow_control import FlowControl
from comitia.service.batching.linger import PAUSE_S, GatewayLinger
from comitia.service.batching.pending import PendingBatch
from comitia.service.batching.polling import ClientPolling
from comitia.service.outcome import FailedOutcomes, NotExecuted, Reason, ReplyCallback, Unknown
from comitia.service.replicated import BEHIND, UNKNOWN

RETRY_S = 0.2
"""How long a request waits before it is sent again; doubled each time, up to `MAX_RETRY_S`."""
MAX_RETRY_S = 2.0

TOO_FEW_REPLICAS = NotExecuted(
    Reason.NO_QUORUM, "too few replicas are reached to tell a lie from the truth; try again"
)

TIMED_OUT = NotExecuted(Reason.NO_ANSWER, "the replicas did not answer in time; try again")


class ReplicaTransport(Protocol):
    """A gateway's connections to the replicas."""

    @property
    def connected(self) -> Collection[NodeId]:
        """Return the replicas that accept messages at present."""

    @property
    def objection(self) -> str:
        """Return why replicas do not talk to this client, if f + 1 of them give the same reason."""

    def request(self, client: NodeId, timestamp: int, operation: bytes) -> Callable[[], None]:
        """Sign a request; return a function that sends it to all replicas at each call."""

    def ask(self, payload: bytes, one: NodeId = 0) -> None:
        """Send `payload` to the services of all replicas, or of `one`."""

    def follow(self, members: Collection[NodeId], newcomers: Collection[ReplicaInfo]) -> None:
        """Replace the set of replicas; the addresses of `newcomers` were not known before."""


class Gateway:
    """A `Backend` that trusts no single replica."""

    level = usable = LEVEL

    def __init__(
        self,
        client: NodeId,
        members: Collection[NodeId],
        replicas: ReplicaTransport,
        timeout_ms: int = TIMEOUT_MS,
    ) -> None:
        """A command is given up after `timeout_ms` and the time that its size needs."""
        self.client, self._replicas = client, replicas
        self._roster = ReplicaSet(members)
        self.intake = FlowControl(timeout_ms)
        self.intake.give_up = self._give_up
        self._waiting: deque[PendingBatch] = deque()
        self._under_way: PendingBatch | None = None
        self._send: Callable[[], None] = lambda: None
        self._poll = ReplyQuorum(self.needed)
        self._reading = ReadOnlyRequests(self._roster, replicas.ask, self._answer, self._order)
        self._incarnation, self._sequence = 0, 0
        self._entered = False
        """Whether the replicas have heard of this incarnation."""
        self._lapsed: set[NodeId] = set()  # replicas with expired keys
        self._clocks: dict[NodeId, int] = {}  # how far they are ahead of the monotonic clock
        self._scheduled = self._heard = (
            False  # whether a turn is due; whether replicas have answered since the last
        )
        self._again: asyncio.TimerHandle | None = None
        self._pause_s, self._weight = RETRY_S, 0
        """How long a request waits before it is repeated, and its bytes, for all replicas."""
        self._polling, self._linger = ClientPolling(self.intake), GatewayLinger(self.intake)
        self.answered = self.repeated = self.given_up = 0

    @property
    def needed(self) -> int:
        """Return f + 1: among this many replicas, one is correct."""
        return self._roster.needed

    # -- the front door's side: see `Backend` --

    def write(self, commands: Sequence[Command], size: int, done: ReplyCallback) -> None:
        """Execute `commands`."""
        if not self._waiting or not self._waiting[-1].has_room(size):
            self._waiting.append(PendingBatch(_now_ms(), self.intake.size))
        self._waiting[-1].add(commands, size, done)
        self.intake.came(len(commands), size)
        self._wake()

    def read(self, commands: Sequence[Command], size: int, done: ReplyCallback) -> None:
        """Execute `commands`, which only read, on all replicas at once."""
        self._reading.add(commands, size, done, _now_ms(), self.intake.size)
        self.intake.came(len(commands), size)
        self._wake()

    def sync(self, done: ReplyCallback) -> None:
        """Call `done` soon: every read asks the replicas by itself."""
        asyncio.get_running_loop().call_soon(done, ())

    def _tell_reader(self, done: ReplyCallback, replies: Sequence[Reply] | FailedOutcomes) -> None:
        """Pass on the outcomes of reads, which may be repeated even if ordered and unknown."""
        if type(replies) is FailedOutcomes:
            replies = FailedOutcomes([self._refusal] * len(replies), self._refusal)
        done(replies)

    def facts(self) -> Mapping[str, str | int]:
        """Return the facts that operators need first."""
        return {
            "client": f"c{-self.client}",
            "replicas": len(self._roster.members),
            "replicas_reached": len(self._replicas.connected),
            "replicas_that_must_agree": self.needed,
            "bytes_in_flight": self.intake.size,
            "batches_answered": self.answered,
            "reads_answered_without_order": self._reading.answered,
            "requests_repeated": self.repeated,
        }

    def stored(self) -> Mapping[str, str]:
        """Return nothing: the replicas store the data."""
        return {}

    # -- batches --

    @property
    def _due(self) -> bool:
        """Return whether there are commands to send, and no others of their kind under way."""
        return self._reading.due or (self._under_way is None and bool(self._waiting))

    def _wake(self) -> None:
        if not self._scheduled and self._due:
            self._scheduled = True
            asyncio.get_running_loop().call_soon(self._turn)

    def _turn(self) -> None:
        """Send the gathered commands, once all clients just answered have sent new ones."""
        self._scheduled = False
        if not self._due:
            return
        heard, self._heard = self._heard, False
        if self._polling.continues(heard):
            self._wake()
            return
        # With fewer clocks than this, a liar's could be the middle one.
        if len(self._clocks) >= 2 * self.needed - 1:
            if self._reading.due:
                self._read()
            if self._under_way is None and self._waiting:
                if self._linger.waits():
                    self._scheduled = True
                    asyncio.get_running_loop().call_later(PAUSE_S, self._turn)
                    return
                self._begin(self._waiting.popleft())
            self.intake.awaited = 0

    def _read(self) -> None:
        assert self._reading.waiting is not None
        self.intake.waiting -= len(self._reading.waiting.commands)
        self._reading.begin(len(self._replicas.connected), self.now_ms())

    def _order(self, gathered: PendingBatch) -> None:
        """Give reads a place in the order, without which they could not be answered."""
        gathered.wrap_callbacks(self._tell_reader)
        self._waiting.append(gathered)
        self.intake.waiting += len(gathered.commands)
        self._wake()

    def _begin(self, gathered: PendingBatch) -> None:
        self._under_way = gathered
        self.intake.waiting -= len(gathered.commands)
        self._linger.sent()
        if self._entered and self._sequence + 1 < 1 << SEQUENCE_BITS:
            self._ask(gathered.commands)
        else:
            self._enter(max(self.now_ms(), self._incarnation + 1))

    def _enter(self, incarnation: int) -> None:
        """Begin `incarnation` with an empty request.

        If a later incarnation is known, begin again with a higher one: no command is executed
        twice.
        """
        self._incarnation, self._sequence, self._entered = incarnation, 0, False
        self._ask(())

    def _ask(self, commands: Sequence[Command]) -> None:
        """Make the next request."""
        self._sequence += 1
        roster, self._pause_s = self._roster, RETRY_S
        self._poll = ReplyQuorum(roster.needed, roster.quorum, roster.epoch)
        batch = Batch(
            self.client,
            self._incarnation,
            self._sequence,
            self._sequence,
            self.now_ms(),
            commands,
        )
        operation = encode_batch(batch)
        self._weight = len(operation) * len(roster.members)
        self._send = self._replicas.request(self.client, self._timestamp, operation)
        self._send()
        self._repeat_later(self._weight)

    @property
    def _timestamp(self) -> int:
        return timestamp(self._incarnation, self._sequence)

    def _repeat_later(self, weight: int) -> None:
        """Schedule the repetition.  A large request takes long: a second copy would delay it."""
        if self._again is not None:
            self._again.cancel()
        pause_s = self._pause_s + weight / BYTES_A_MS / 1000
        self._again = asyncio.get_running_loop().call_later(pause_s, self._repeat)

    def _repeat(self) -> None:
        """There is no answer yet: the request, or its reply, may be lost."""
        self.repeated += 1
        self._pause_s = min(2 * self._pause_s, MAX_RETRY_S)
        if self._poll.agreed:
            self._roster.on_silence(self._sequence)
            self._fetch()
            return
        self._send()
        self._replicas.ask(encode(ReplicaQuery(self._timestamp)))
        self.ask_who()  # other clients may know other members by now, whose votes do not count here
        self._repeat_later(self._weight)

    def _fetch(self) -> None:
        """The digest of the right replies is known: let another replica send them."""
        self._replicas.ask(encode(ReplicaQuery(self._timestamp)), self._poll.another())
        self._repeat_later(self._poll.size)

    def on_told(self, src: NodeId, payload: bytes) -> None:
        """Handle a message of replica `src`."""
        try:
            told: ReplicaReply = decode_reply(payload)
        except msgspec.MsgspecError:
            return  # an obvious lie
        if src not in self._roster.members:
            return
        (self._lapsed.add if told.lapsed else self._lapsed.discard)(src)
        if told.timestamp == MEMBERSHIP_QUERY:
            self._on_members(src, told)
            self._remove_lapsed()
            return
        self.on_clock(src, told.now_ms)
        if told.timestamp < 0:
            self._reading.on_told(src, told)
            return
        if self._under_way is None or told.timestamp != self._timestamp:
            return
        agreed = self._poll.agreed
        packed = self._poll.add(src, told)
        if packed and self._entered:
            self._settle(unpack_replies(packed))
        elif packed:
            self._entered = True
            self._ask(self._under_way.commands)
        elif self._poll.agreed:
            if not agreed and self._roster.is_silent(self._sequence):
                self._fetch()
            elif not agreed:
                self._repeat_later(self._poll.size)
        elif (newest := self._poll.ended) is not None:
            self._on_later(max(newest, self._incarnation))

    def _on_later(self, newest: int) -> None:
        """The replicas know of a later incarnation than this, and have forgotten this one."""
        if not self._entered:  # the clock was set back since an earlier run of this gateway
            self._enter(newest + 1)
            return
        # Another gateway has begun with the same key: commands under way may have been executed.
        self._give_up_asked()
        self._incarnation, self._entered = newest, False
        self._wake()

    def ask_who(self) -> None:
        """Ask whether the members are still the same."""
        self._replicas.ask(encode(ReplicaQuery(MEMBERSHIP_QUERY)))

    def _on_members(self, src: NodeId, told: ReplicaReply) -> None:
        newcomers = self._roster.on_told(src, told.replies)
        if newcomers is not None:
            members = self._roster.members
            self._clocks = {id: ahead for id, ahead in self._clocks.items() if id in members}
            self._lapsed.intersection_update(members)
            self._replicas.follow(members, newcomers)

    def _remove_lapsed(self) -> None:
        """Remove expired keys for which no client asks, by empty requests: no replica can order
        this by itself.
        """
        if len(self._lapsed) >= self.needed and self._under_way is None and not self._waiting:
            self._waiting.append(PendingBatch(_now_ms()))
            self._wake()

    def _settle(self, replies: Sequence[Reply]) -> None:
        self.answered += 1
        self._linger.answered()
        gathered = self._end()
        self._answer(gathered, replies)
        if not gathered.commands:
            self._remove_lapsed()

    def _answer(self, gathered: PendingBatch, replies: Sequence[Reply]) -> None:
        self.intake.answered(len(gathered.commands), gathered.size)
        self._heard = True
        gathered.answer(replies)
        self._wake()

    def _end(self) -> PendingBatch:
        assert self._under_way is not None and self._again is not None
        gathered, self._under_way = self._under_way, None
        self._again.cancel()
        return gathered

    # -- time --

    def on_clock(self, src: NodeId, now_ms: int) -> None:
        """The wall clock of replica `src` shows `now_ms`."""
        self._clocks[src] = now_ms - _now_ms()
        self._wake()

    def now_ms(self) -> int:
        """Return the median of the replicas' clocks, by which keys expire.

        There are too few liars for a false median, unless it lies between the clocks of correct
        replicas.
        """
        ahead = sorted(self._clocks.values())
        return _now_ms() + ahead[(len(ahead) - 1) // 2]

    def _give_up_asked(self) -> None:
        """Give up the commands under way: they may still be executed until the next request is."""
        self.given_up += 1
        refusal = self._refusal
        if self._entered:
            self._refuse(self._end(), UNKNOWN, BEHIND)
        else:
            self._refuse(self._end(), refusal, refusal)

    @property
    def _refusal(self) -> NotExecuted:
        """Return the outcome of commands that were not sent."""
        if objection := self._replicas.objection:
            return NotExecuted(Reason.NO_QUORUM, objection)
        return TOO_FEW_REPLICAS if len(self._replicas.connected) < self.needed else TIMED_OUT

    def end(self) -> None:
        """Give up everything, including future commands: replicas will not answer any more."""
        self.intake.deadline_ms = 0
        self._give_up()

    def _is_late(self, gathered: PendingBatch) -> bool:
        """Return whether `gathered` has waited too long.

        Its time includes that for its own way to the replicas, with everything before it, and for a
        long reply back: but not if too few replicas are connected.
        """
        late_ms = _now_ms() - gathered.since_ms - self.intake.deadline_ms
        if late_ms > 0 and len(self._replicas.connected) >= self._roster.quorum:
            requests = (gathered.bytes_ahead + gathered.size) * len(self._roster.members)
            late_ms -= (requests + self._poll.size) // BYTES_A_MS
        return late_ms > 0

    def _give_up(self) -> None:
        """Give up the commands that have waited too long."""
        if self._under_way is not None and self._is_late(self._under_way):
            self._give_up_asked()
        refusal = self._refusal
        reads = self._reading.waiting
        if reads is not None and self._is_late(reads):
            self._reading.waiting = None
            self.intake.waiting -= len(reads.commands)
            self._refuse(reads, refusal, refusal)
        while self._waiting and self._is_late(self._waiting[0]):
            gathered = self._waiting.popleft()
            self.intake.waiting -= len(gathered.commands)
            self._refuse(gathered, refusal, refusal)
        self._wake()

    def _refuse(
        self, gathered: PendingBatch, outcome: NotExecuted | Unknown, behind: NotExecuted
    ) -> None:
        self.intake.answered(len(gathered.commands), gathered.size)
        gathered.fail(outcome, behind)


def _now_ms() -> int:
    return time.monotonic_ns() // 1_000_000
