"""A replicated machine, between the front doors and the host of one member.

All commands that arrive in one turn of the event loop form one batch, which is one value of the
log; all reads of a turn share one question to the protocol.  A batch goes to the leader, through
the leader's service if that is another member, and the member that sent it answers its own clients
when it applies the batch itself.

A batch without an answer is sent again (`comitia.service.proposals`).  A command that cannot be
served in `deadline_ms` is given up with an error that distinguishes two cases: certainly not
executed, or outcome unknown.

Renewals of sessions and leases go ahead of the writes that wait for room, and go on while the disk
takes no other writes.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Literal, Protocol

from comitia._deprecated.members import adapt, old_members
from comitia.kernel import NodeId, Propose, Read, Replica, Request, Slot
from comitia.machines.reply import Reply
from comitia.machines.sessions import Batch, BatchStatus, SessionTable, decode_batch
from comitia.machines.state_machine import Command, OnReplies, RenewalClassifier, StateMachine
from comitia.node.application import HostAPI
from comitia.node.config import TIMEOUT_MS
from comitia.node.flow_control import INITIAL_IN_FLIGHT_BYTES
from comitia.service.backend import NO_MEMBER, BaseService, ignore_replies, is_member
from comitia.service.batching.coalescing import Coalescing
from comitia.service.batching.leader import LeaderPacing
from comitia.service.batching.pending import MAX_BATCH, RESEND_MS, PendingBatch
from comitia.service.batching.proposal_rule import ProposalRule
from comitia.service.command_stats import TimedBatch
from comitia.service.key_expiry import KeyExpiry
from comitia.service.outcome import NotExecuted, Reason, ReplyCallback, Unknown
from comitia.service.peer_queries import PeerQueries
from comitia.service.proposals import ProposalQueue

MAX_EMPTY_BATCHES = 8
"""The most batches under way that only move the time."""

NO_LEADER = NotExecuted(Reason.NO_LEADER, "this member knows of no leader; try again")
NO_ANSWER = NotExecuted(Reason.NO_ANSWER, "the leader did not answer in time; try again")
BEHIND = NotExecuted(Reason.BEHIND, "the outcome of a command before it is unknown")
UNKNOWN = Unknown(
    "the cluster did not answer in time (timeout_ms); the command may have been executed, or may "
    "still be, once; read before you repeat it"
)


class LeaseTimer(Protocol):
    """Times the leases: see `comitia.service.lease_expiry`."""

    def changed(self) -> None:
        """The machine may have new renewals."""

    def left_ms(self, name: bytes) -> int | None:
        """Return how long a lease lives unless it is renewed; None if there is none."""


@old_members("glance")
class ReplicatedService(BaseService):
    """One member's part."""

    member = 0
    """This member's number; 0 until there is a host."""

    def __init__(
        self,
        machine: StateMachine,
        reads: Literal["lease", "index", "stale"] = "lease",
        deadline_ms: int = TIMEOUT_MS,
        *,
        coalescing: Coalescing | None = None,
        pacing: ProposalRule | None = None,
    ) -> None:
        """With `reads="stale"` a read shows the state that this member has applied, however old.

        Otherwise it is linearizable; the protocol's option decides how, by lease or by index.
        `coalescing` and `pacing` replace the default rules of `comitia.service.batching`.
        """
        super().__init__(deadline_ms)
        adapt(machine, StateMachine, "knows")
        self.intake.limit = INITIAL_IN_FLIGHT_BYTES
        self.sessions = SessionTable(machine)
        self.machine, self._stale = machine, reads == "stale"
        self._writes: deque[PendingBatch] = deque()  # not yet in a batch
        self._outbox = ProposalQueue(
            self.sessions, coalescing or Coalescing(), pacing or LeaderPacing()
        )
        self._reads = PendingBatch()
        self._questions: dict[int, PendingBatch] = {}  # reads that asked the protocol, by token
        self._token = 0
        self._asked: list[Request] = []  # for the next turn
        self._answered: list[tuple[Slot, PendingBatch]] = []  # wait for the machine to reach a slot
        self._outside = False  # not a member: see `_is_outside`
        self._upgrading = False  # another member may lack features of this one
        self._stopped = False  # for lack of room, some writes are not in batches yet
        self.peer_queries = PeerQueries(b"Q", b"A")
        """Questions between members about their clients."""
        self.recalls = PeerQueries(b"L", b"T")
        """Questions about the time that leases have left: see `comitia.service.lease_recovery`."""
        self.leases: LeaseTimer | None = None
        """Times the leases of the machine, if it keeps any."""
        self.on_change: Callable[[], None] = lambda: None
        """Called after each turn that has changed the machine."""
        self.disturbances = 0
        """Counts the changes of leader and the timeouts: each may have cost a client a renewal."""
        self._leader: NodeId | None = None
        self._renews = machine.renews if isinstance(machine, RenewalClassifier) else None
        self._expiry = KeyExpiry(machine, self._move_time)
        self._changed = True  # changes of the machine since the last look of `_expiry`
        self._timed: TimedBatch | None = None  # our batch that is being executed

    def attach(self, host: HostAPI) -> None:
        assert isinstance(host.node, Replica), "a service needs a replicated log"
        super().attach(host)
        self._node, self.member = host.node, host.node.id
        self._outbox.attach(host)
        self.peer_queries.attach(host)
        self.recalls.attach(host)

    def detach(self) -> None:
        self._expiry.stop()

    # -- the front door's side: see `Backend` --

    def write(self, commands: Sequence[Command], size: int, done: ReplyCallback) -> None:
        """Execute `commands` through the log."""
        writes = self._writes
        if not writes or not writes[-1].has_room(size):
            writes.append(PendingBatch(self._begin()))
            self._upgrading = self.machine.level < self.machine.supported_level
        if self._upgrading:
            self._raise_level(writes[-1])
        writes[-1].add(commands, size, done)
        self.intake.came(len(commands), size)

    def read(self, commands: Sequence[Command], size: int, done: ReplyCallback) -> None:
        """Execute `commands` on this member, once its machine has a recent enough state."""
        if not self._reads.awaited:
            self._reads.since_ms = self._begin()
        self._reads.add(commands, size, done)
        self.intake.came(len(commands), size)

    def sync(self, done: ReplyCallback) -> None:
        """Call `done`, without replies, once reads show all that was decided before this call."""
        if not self._reads.awaited:
            self._reads.since_ms = self._begin()
        self._reads.add_sync(done)
        self.intake.came(1, 0)

    def withdraw(self, command: Command, instead: Command) -> bool:
        """Execute `instead` in place of `command`; return False if it may be too late."""
        unsent = [each.gathered for each in self._outbox.batches if not each.copies]
        for gathered in (*self._writes, *unsent):
            if any(each is command for each in gathered.commands):
                # In a new list: the old one may be the cached meaning of some bytes.
                gathered.commands = [instead if c is command else c for c in gathered.commands]
                return True
        return False

    # -- levels of features --

    @property
    def supported_level(self) -> int:
        """Return the feature level of this version."""
        return self.machine.supported_level

    @property
    def level(self) -> int:
        """Return the feature level that, according to the log, all members know."""
        return self.machine.level

    @property
    def usable(self) -> int:
        """Return the feature level that commands of the next batch may use."""
        level = self.machine.level
        if level >= self.machine.supported_level or not self.member:
            return level
        return max(level, self.host.known)

    def _raise_level(self, gathered: PendingBatch) -> None:
        """Raise the feature level of the log to the one that all members have reached."""
        if (usable := self.usable) > max(self.machine.level, gathered.level):
            gathered.level = usable
            gathered.add([self.level_command(usable)], 0, ignore_replies)
            self.intake.came(1, 0)

    def level_command(self, level: int) -> Command:
        """Return the command that tells the machine that all members know features of `level`."""
        return [b"LEVEL", b"%d" % level]

    @property
    def leads(self) -> bool:
        """Return whether this member leads, as far as it knows."""
        return self._node.leader == self.member

    @property
    def takes_writes(self) -> bool:
        """Return whether this member knows a leader, and of no full disk that stops writes."""
        return bool(self.member) and self._node.leader is not None and self.no_writes is None

    def _begin(self) -> int:
        """The first of several commands has arrived: return the time."""
        self.host.wake()
        if not self.intake.ticking:
            self._outside = self._is_outside()
        return self.host.now_ms()

    def _is_outside(self) -> bool:
        """Return whether this node is not a member, so that no leader will answer it."""
        return not self.leads and not is_member(self.host)

    @property
    def _taker(self) -> NodeId | None:
        """Return the member that receives batches."""
        return self.member if self._node.relays else self._node.leader

    def facts(self) -> Mapping[str, str | int]:
        """Return the facts that operators need first."""
        return {
            "member": self.member,
            "leader": self._node.leader or 0,
            "applied_slot": self.host.applied,
            "bytes_in_flight": self.intake.size,
            "batches_in_flight": len(self._outbox.batches),
        }

    def stored(self) -> Mapping[str, str]:
        return self.machine.facts()

    @property
    def askers(self) -> Sequence[object]:
        """Return the senders of the present batch's unanswered commands; nothing if it is not ours.

        With several machines, each counts its commands from the first one that has no reply yet.
        """
        if (timed := self._timed) is None:
            return ()
        return [asker for _, asker in timed.gathered.asked()][sum(timed.sizes) :]

    def read_local(self, command: Command) -> Reply:
        """Return the answer of this member's copy to a read, between two batches, however old."""
        return self.machine.read([command], self.host.now_ms())[0]

    def _answering(self, gathered: PendingBatch) -> OnReplies:
        """Return the callback that gives clients their replies; they no longer count as waiting."""
        self.intake.answered(len(gathered.commands) + gathered.syncs, gathered.size)
        return gathered.answer

    def _fail(self, gathered: PendingBatch, outcome: NotExecuted | Unknown) -> None:
        self._answering(gathered)
        gathered.fail(outcome, BEHIND if isinstance(outcome, Unknown) else outcome)

    # -- the host's side: see `Application` --

    @property
    def time_ms(self) -> int:
        """Return the latest time in the log: cluster time is never earlier."""
        return self.sessions.time_ms

    def requests(self) -> list[Request]:
        """Return batches and questions with everything gathered since the last turn."""
        if not self.member:
            return []
        self._outbox.follow(None if self._outside else self._taker)
        if self._reads.awaited:
            self._ask()
        if len(self._writes) != 1 or not self._outbox.answers_soon():
            while self._writes and self._outbox.has_room and self.no_writes is None:
                self._outbox.send(self._writes.popleft())
            if self._writes:
                self._hold_back()
            self._stopped = bool(self._writes)
        self._count()
        asked, self._asked = self._asked, []
        return asked + self._outbox.proposals() if self._outbox.held else asked

    def _hold_back(self) -> None:
        """Send only the renewals; the other writes wait for room, or fail if the disk is full."""
        refusal = self.no_writes
        allowed = refusal is None or (refusal.reason is Reason.DISK_FULL and self.host.has_reserve)
        if allowed and self._renews is not None:
            renewals = PendingBatch(self.host.now_ms())
            for gathered in self._writes:
                gathered.move_to(renewals, self._renews)
            if renewals.awaited:
                self._writes = deque(each for each in self._writes if each.awaited)
                self._outbox.send(renewals)
        while self._writes and self.no_writes is not None:
            self._fail(self._writes.popleft(), self.no_writes)

    def may_use_reserve(self, value: bytes) -> bool:
        """Return whether `value` is a batch of renewals, of any member."""
        if self._renews is None or len(value) > MAX_BATCH or not (batch := decode_batch(value)):
            return False
        return bool(batch.commands) and all(map(self._renews, batch.commands))

    def _count(self) -> None:
        """Count the commands that wait for the next turn."""
        self.intake.waiting = len(self._reads.commands) + self._reads.syncs
        for gathered in self._writes:
            self.intake.waiting += len(gathered.commands)

    def _ask(self) -> None:
        reads, self._reads = self._reads, PendingBatch()
        now_ms = self.host.now_ms()
        # Some key has expired, which only the log may decide.
        due = self.no_writes is None and self.machine.due(now_ms)
        if self._stale:
            if due and not self._outbox.batches:
                self._writes.append(PendingBatch(now_ms))  # a batch that moves the time
            self._execute(reads)
        elif due and reads.commands:  # no batch answers a client that only waits
            self._writes.append(reads)
        else:
            self._question(reads, now_ms)

    def _question(self, reads: PendingBatch, now_ms: int) -> None:
        self._token += 1
        self._questions[self._token] = reads
        reads.asked_ms = now_ms
        self._asked.append(Read(self._token))

    def _execute(self, reads: PendingBatch) -> None:
        if not reads.commands:
            self._answering(reads)(())
            return
        timed = self.stats.timed(reads, self._answering(reads))
        replies = self.machine.read(reads.commands, self.host.now_ms(), timed.tell)
        assert len(replies) == len(reads.commands), (len(replies), len(reads.commands))
        self._executed(timed, replies, reads=True)

    def _executed(self, timed: TimedBatch, replies: Sequence[Reply], reads: bool) -> None:
        self.stats.executed(timed, replies, reads)
        self.intake.worked(timed.gathered.size, timed.times[-1] - timed.times[0])

    def application_message(self, src: NodeId, payload: bytes) -> None:
        """Handle another member's batch, its message about one of ours, or an inquiry."""
        if not self.member:
            return  # lost, as messages may be
        if self.peer_queries.takes(payload):
            self.peer_queries.on_message(src, payload)
        elif self.recalls.takes(payload):
            self.recalls.on_message(src, payload)
        else:
            self._outbox.on_message(src, payload)

    def refused(self, request: Request, reason: str) -> None:
        """The protocol accepted nothing: try the batch or question again at the next tick."""
        if isinstance(request, Propose):
            self._outbox.refused(request.value)
        elif isinstance(request, Read) and request.token in self._questions:
            self._questions[request.token].asked_ms = 0

    def answered(self, request: Request, result: object) -> None:
        """The reads of this question may be executed once the machine has applied slot `result`."""
        assert isinstance(request, Read) and isinstance(result, int)
        reads = self._questions.pop(request.token, None)
        if reads is not None:  # otherwise it was asked again, or given up
            self._answered.append((result, reads))

    def apply(self, slot: Slot, value: bytes) -> None:
        """Execute a decided batch and, if it came from this member, answer its clients."""
        if not value:
            return  # a value of the protocol itself
        self._changed = True
        batch, fate, replies = self.sessions.judge(value)
        self._outbox.decided(len(value), batch)
        if batch is None:
            return
        if fate is BatchStatus.NEXT:
            waiting = self._timed = self._take_waiting(batch)
            replies = self.sessions.execute(batch, None if waiting is None else waiting.tell)
            if waiting is not None:
                self._executed(waiting, replies, reads=False)
        elif batch.origin != self.member:
            return
        elif fate is BatchStatus.REPEATED and (waiting := self._take_waiting(batch)) is not None:
            waiting.tell(replies)
        else:
            self._outbox.settle(batch, fate)

    def _take_waiting(self, batch: Batch) -> TimedBatch | None:
        """Remove `batch` from the outbox; return the callback for its clients, if any wait."""
        gathered = self._outbox.take(batch)
        if gathered is None:
            return None
        if not gathered.commands:
            self._expiry.moved(gathered.since_ms)
        self.polling.wrote = True
        return self.stats.timed(gathered, self._answering(gathered))

    def after_turn(self) -> None:
        """Execute the reads whose slot has been applied."""
        self.idle()
        if self._writes and self.no_writes is not None:  # a full disk may stop `requests`
            self._hold_back()
            self.host.wake()
        if self._answered:
            answered, self._answered = self._answered, []
            for slot, reads in answered:
                if slot <= self.host.applied:
                    self._execute(reads)
                else:
                    self._answered.append((slot, reads))
        if self.member and self._node.leader != self._leader:
            self._leader = self._node.leader
            self.disturbances += 1
        if self._changed:
            self._changed = False
            self._expiry.watch()
            self.on_change()
            if self.leases is not None:
                self.leases.changed()
        if not self.member:
            return
        outbox = self._outbox
        self.intake.for_others = outbox.for_others
        room = self._stopped and outbox.has_room
        astray = outbox.batches and self._taker != outbox.leader and not self._outside
        if outbox.again or room or astray or (outbox.held and outbox.has_proposals):
            self._stopped = False
            self.host.wake()

    def snapshot(self) -> Iterator[bytes]:
        """Return the present sessions and machine, in chunks."""
        return self.sessions.snapshot()

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace sessions and machine; this may show that a batch of ours was executed."""
        self.sessions.restore(chunks)
        self._changed = True
        for gathered, replies in self._outbox.restored():
            self._answering(gathered)(replies)

    def _move_time(self) -> None:
        """Remove expired keys: the leader does so with a batch without commands."""
        if not self.member:
            return  # the host runs, but clients are not served yet
        now_ms, waiting = self.host.now_ms(), self._outbox.batches
        leads = self.leads and self.no_writes is None
        behind = sum(not each.gathered.commands for each in waiting) >= MAX_EMPTY_BATCHES
        if leads and not behind and self.machine.due(now_ms):
            self._writes.append(PendingBatch(now_ms))
            self.host.wake()

    def digest(self) -> bytes:
        """Return 32 bytes that equal replicas share."""
        return self.sessions.digest()

    def tick(self, now_ms: int) -> None:
        """Send unanswered batches again, and give up commands that have waited too long."""
        too_old = now_ms - self.intake.deadline_ms
        refusal = NO_LEADER if self._node.leader is None else NO_ANSWER
        batches = self._outbox.batches
        while batches and batches[0].gathered.since_ms < too_old and batches[0].copies:
            self._fail(self._outbox.pop().gathered, UNKNOWN)
            self.disturbances += 1
        self._outside = self._is_outside()
        if self._outside:
            too_old, refusal = now_ms + 1, NO_MEMBER  # waiting would not help
        while batches and batches[0].gathered.since_ms < too_old and not batches[0].copies:
            self._fail(self._outbox.pop().gathered, self.no_writes or refusal)
        while self._writes and self._writes[0].since_ms < too_old:
            self._fail(self._writes.popleft(), refusal)
        if self._reads.awaited and self._reads.since_ms < too_old:
            # While a disk hangs, there is no turn that would check.
            reads, self._reads = self._reads, PendingBatch()
            self._fail(reads, refusal)
        self._outbox.send_late(now_ms)
        for token, reads in list(self._questions.items()):
            if reads.since_ms < too_old:
                self._fail(self._questions.pop(token), refusal)
            elif reads.asked_ms < now_ms - RESEND_MS:
                self._question(self._questions.pop(token), now_ms)
        too_late = [reads for _, reads in self._answered if reads.since_ms < too_old]
        self._answered = [each for each in self._answered if each[1].since_ms >= too_old]
        for reads in too_late:
            self._fail(reads, refusal)
        self._count()
        self.host.wake()
