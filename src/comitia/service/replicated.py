"""Replicates a state machine: the path of commands between the front ends and a member's host.

All writes that arrive in one turn of the event loop form one batch, which is one entry of the log.
All reads of a turn share one request for a read index.  A follower forwards its batch to the
leader, and answers its own clients when it applies that batch itself.

A batch without an answer is sent again (`comitia.service.proposals`).  A command that is not
answered within `deadline_ms` times out, with an error that distinguishes two cases: certainly not
executed, or outcome unknown.

A client may add writes behind its own unanswered ones (`write_behind`).  Batches take effect in the
order of their numbers, unless this member gives one up.  So a batch with such writes fails together
with any batch before it.

Renewals of sessions and leases overtake writes that wait under backpressure, and continue while the
disk is too full for other writes.  Deletions continue then too.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Literal, Protocol

from comitia._deprecated.members import adapt, old_attributes, old_members
from comitia.kernel import NodeId, Propose, Read, Replica, Request, Slot
from comitia.kernel.coverage_marks import mark
from comitia.kernel.placement import Placements
from comitia.machines.exactly_once import DEFERRED, Batch, BatchStatus, SessionTable, decode_batch
from comitia.machines.file_owner import FileError
from comitia.machines.multiplexer import Multiplexer
from comitia.machines.reply import Reply
from comitia.machines.state_machine import Command, OnReplies, RenewalClassifier, StateMachine
from comitia.node.admin.admin_requests import OperationRefused
from comitia.node.application_interface import HostAPI
from comitia.node.config import TIMEOUT_MS
from comitia.node.content_report import ContentReport
from comitia.node.flow_control import INITIAL_IN_FLIGHT_BYTES
from comitia.node.stall_report import Stall
from comitia.service import placement
from comitia.service.availability import ServiceGate, refuse_later
from comitia.service.backend import NO_MEMBER, BaseService, ignore_replies, is_member
from comitia.service.batching.coalescing import Coalescing
from comitia.service.batching.pending import MAX_BATCH, RESEND_MS, PendingBatch
from comitia.service.command_stats import TimedBatch
from comitia.service.contents import messages as content_messages
from comitia.service.contents.check import ContentCheck
from comitia.service.key_expiry import KeyExpiry
from comitia.service.machine_files import MachineFiles
from comitia.service.outcome import NotExecuted, Reason, ReplyCallback, Unknown
from comitia.service.partial_copies import ServiceOmission
from comitia.service.peer_queries import PeerQueries
from comitia.service.prefetching import ColdReads
from comitia.service.proposals import ProposalQueue
from comitia.service.stalls.journal import HOLD_TAG, SKIP_TAG, History
from comitia.service.stalls.skipping import skip
from comitia.service.stalls.supervisor import Supervisor
from comitia.system import seams

if TYPE_CHECKING:
    from comitia.node.host import Host

MAX_EMPTY_BATCHES = 8
"""The most empty batches in flight; they only advance cluster time, to expire keys."""
PIPELINING_SHARE = 0.1
"""A client may add writes behind its unanswered ones only while no write has waited for this share
of the timeout.  A batch that fails together with an older one thus loses at most that much time.
"""

NO_LEADER = NotExecuted(Reason.NO_LEADER, "this member knows of no leader; try again")
NO_ANSWER = NotExecuted(Reason.NO_ANSWER, "the leader did not answer in time; try again")
SLOW_DISK = NotExecuted(Reason.NO_ANSWER, "this member's disk did not answer in time; try again")
BEHIND = NotExecuted(Reason.BEHIND, "the outcome of a command before it is unknown")
UNKNOWN = Unknown(
    "the cluster did not answer in time (timeout_ms); the command may have been executed, or may "
    "still be, once; read before you repeat it"
)


class LeaseTimer(Protocol):
    """The interface through which `ReplicatedService` uses the component that expires leases.
    `comitia.service.lease_expiry.LeaseExpiry` implements it.
    """

    def changed(self) -> None:
        """Notify the lease timer that the state machine has changed.  Leases may have been renewed,
        so their deadlines are checked again soon.
        """

    def left_ms(self, name: bytes) -> int | None:
        """Return the remaining time to live of a lease; None if there is no such lease."""


@old_members("glance")
@old_attributes("inquiries")
class ReplicatedService(BaseService):
    """Replicates a state machine: proposes writes, applies entries and serves reads."""

    member = 0
    """This member's ID; 0 until `attach`."""
    applies_early = True
    files: MachineFiles

    def __init__(
        self,
        machine: StateMachine,
        reads: Literal["lease", "index", "stale"] = "lease",
        deadline_ms: int = TIMEOUT_MS,
        *,
        coalescing: Coalescing | None = None,
    ) -> None:
        """Create a service that replicates the state machine `machine`.

        With `reads="stale"`, a read sees whatever this member has applied, however old.  Otherwise
        reads are linearizable, and an option of the protocol chooses between a leader lease and a
        read index.

        `coalescing` replaces the default rule for batching commands (`comitia.service.batching`).
        """
        super().__init__(deadline_ms)
        adapt(machine, StateMachine, "knows")
        self.intake.limit = INITIAL_IN_FLIGHT_BYTES
        self.sessions = SessionTable(machine)
        self.files = MachineFiles(machine)
        self.gate = ServiceGate(machine)
        self.contents: ContentCheck | None = None
        """Compares the contents with those of the other members, after `check_contents`."""
        self.machine = machine
        self._stale_reads = reads == "stale"
        self._writes: deque[PendingBatch] = deque()  # not yet in a batch
        self._proposals = ProposalQueue(self.sessions, coalescing or Coalescing(), self.intake)
        self._reads = PendingBatch()
        self._read_requests: dict[int, PendingBatch] = {}  # reads that await their index, by token
        self._token = 0
        self._requests: list[Request] = []  # for the next turn
        self._indexed_reads: list[tuple[Slot, PendingBatch]] = []  # reads, each with its read index
        self._cold_reads: ColdReads | None = None
        self._is_nonmember = False  # not a member: see `_lacks_membership`
        self._upgrading = False  # another member may lack features of this one
        self._writes_blocked = False  # some writes wait because too many bytes are in flight
        self.peer_queries = PeerQueries(b"Q", b"A")
        """The channel on which front ends query other members, for example about subscribers."""
        self.lease_queries = PeerQueries(b"L", b"T")
        """The channel of `comitia.service.lease_recovery`."""
        self.sql_queries = PeerQueries(b"V", b"W")
        """The channel on which members compare their versions of SQLite, and their free space."""
        self.leases: LeaseTimer | None = None
        """Times the leases of the state machine, if it has any."""
        self.on_change: Callable[[], None] = lambda: None
        """Called after each turn that has changed the state machine."""
        self.disturbances = 0
        """Counts the changes of leader and the timeouts; each may have lost a client's renewal."""
        self._leader: NodeId | None = None
        self._is_renewal = machine.renews if isinstance(machine, RenewalClassifier) else None
        self._key_expiry = KeyExpiry(machine, self._advance_time)
        self._changed = True  # whether the state machine has changed since the last turn
        self._running_writes: TimedBatch | None = None  # our batch that is being executed
        self._running_reads: TimedBatch | None = None  # the same for reads
        self.slot: Slot = 0
        """The slot of the value that is being applied."""
        self._supervisor = Supervisor(self, machine) if isinstance(machine, Multiplexer) else None
        self.stalls: Supervisor | None = None
        """Keeps the failure of one service from the others, after `isolate_failures`."""
        self._overgrown: dict[str, str] = {}  # see `Supervisor.overgrown`

    def attach(self, host: HostAPI) -> None:
        assert isinstance(host.node, Replica), "a service needs a replicated log"
        super().attach(host)
        self._node, self.member = host.node, host.node.id
        self._proposals.attach(host)
        if isinstance(self.machine, Multiplexer):
            self._cold_reads = ColdReads(self.machine, host.wake)
        self.peer_queries.attach(host)
        self.lease_queries.attach(host)
        self.sql_queries.attach(host)

    def detach(self) -> None:
        self._key_expiry.stop()
        if self._cold_reads is not None:
            self._cold_reads.stop()

    # -- contents: see `comitia.service.contents` --

    def check_contents(self, host: Host) -> None:
        """Begin to compare and repair; the caller must close `contents` before `host`."""
        if host.protocol.byzantine is None:  # a Byzantine donor could send anything
            interval_ms = self.settings.compare_ms
            self.contents = ContentCheck(host, self.machine, self.gate, self._propose, interval_ms)

    def _propose(self, value: bytes) -> None:
        """Queue a value that is no batch, such as a marker.  It may be lost."""
        if self.member:
            self._proposals.held.append(value)
            self.host.wake()

    def content_report(self) -> ContentReport | None:
        return None if self.contents is None else self.contents.report()

    async def compare_contents(self) -> ContentReport | None:
        if self.contents is not None:
            await self.contents.comparison.compare()
        return self.content_report()

    def _awaits_confirmation(self) -> bool:
        return self.contents is not None and self.contents.awaits_confirmation

    def may_send_snapshot(self, peer: NodeId) -> bool:
        if self.stalls is not None and not self.stalls.may_send_snapshot(peer):
            return False
        return self.contents is None or self.contents.may_send_snapshot(peer)

    # -- zones and priorities: see `comitia.service.placement` --

    @property
    def placements(self) -> Placements:
        return self.sessions.placements

    @property
    def has_placements(self) -> bool:
        """Whether members have zones and priorities; PBFT and replicated objects have none."""
        return self.stalls is not None and self.supported_level >= placement.PLACEMENT_LEVEL

    async def change_placements(self, change: Callable[[Placements], Placements]) -> None:
        if not self.has_placements:
            await super().change_placements(change)
        if not self.member:
            raise OperationRefused("this member is starting; try again")
        if self.usable < placement.PLACEMENT_LEVEL:
            raise OperationRefused(
                "not all members have reported a version with zones and priorities: start and "
                "upgrade all of them; nothing was changed"
            )
        committed = False
        while not committed:  # another member's change may win
            committed = await placement.commit(
                self, self._propose_placements, change(self.placements)
            )

    def _propose_placements(self, value: bytes) -> None:
        if self.level < placement.PLACEMENT_LEVEL:  # the level keeps older versions out
            self.write([self.level_command(self.usable)], 0, ignore_replies)
        elif (leader := self._node.leader) is not None:
            self._proposals.forward(leader, value)
            self.host.wake()

    # -- stalled services: see `comitia.service.stalls` --

    def isolate_failures(self, host: Host) -> None:
        """Call this before `host` starts; then start `stalls`, and close it before `host`."""
        if self._supervisor is not None and host.protocol.byzantine is None:  # those sign snapshots
            self.stalls = self._supervisor
            self.stalls.attach(host)

    @property
    def stalled(self) -> Mapping[str, Stall]:
        if (stalls := self.stalls) is None:
            return {}
        damaged = stalls.host.repair.damaged
        return {name: each.report for name, each in stalls.stalled.items() if name not in damaged}

    @property
    def partial_copies(self) -> ServiceOmission | None:
        return None if self.stalls is None else ServiceOmission(self.stalls, self.sessions)

    def stall(self, service: str, reason: str) -> None:
        if self.stalls is not None:
            self.stalls.stall_soon(service, FileError(reason))

    async def skip_command(self, service: str, command: str, discard: int = 0) -> None:
        if self.stalls is None:
            await super().skip_command(service, command, discard)
        else:
            await skip(self.stalls, service, command, discard, self._propose)

    def snapshot_stored(self, slot: Slot) -> None:
        if self.stalls is not None:
            self.stalls.rebase(slot)

    @property
    def is_replying(self) -> bool:
        """Whether a front end's callback for replies is running, or has raised an exception."""
        timed = self._running_reads or self._running_writes
        return timed is not None and timed.is_replying

    def abandon_replies(self, count: int) -> None:
        """See `Supervision.abandoned`."""
        timed = self._running_reads or self._running_writes
        assert timed is not None
        timed.pending.divert(partial(self.gate.outcomes, logged=timed is self._running_writes))
        if missing := count - sum(timed.sizes):
            timed.on_replies([DEFERRED] * missing)

    def _overgrown_refusal(self, commands: Sequence[Command]) -> NotExecuted | None:
        """Return the error for writes that stalled peers have no room for; renewals pass."""
        assert self.stalls is not None
        self._overgrown = self.stalls.overgrown()
        for command in commands:
            reason = self._overgrown.get(self.gate.service_of(command))
            if reason and not self.stalls.multiplexer.renews(command):
                return NotExecuted(Reason.UNAVAILABLE, reason)
        return None

    def resumed(self) -> None:
        """Time the leases and keys of a service that has caught up, and compare its contents."""
        assert self.stalls is not None
        self._changed = True
        self.stalls.host.wake()
        if self.contents is not None:
            self.contents.comparison.doubt()

    # -- the front end's side: see `Backend` --

    def write(self, commands: Sequence[Command], size: int, done: ReplyCallback) -> None:
        """Queue `commands` to be replicated in the log and then executed; the replies go to
        `done`.
        """
        if self.gate.closed and self.gate.refuses(commands, done):
            return
        if self._overgrown and (refusal := self._overgrown_refusal(commands)):
            refuse_later(commands, done, refusal)
            return
        writes = self._writes
        if not writes or not writes[-1].has_room(size):
            writes.append(PendingBatch(self._begin_batch()))
            self._upgrading = self.machine.level < self.machine.supported_level
        if self._upgrading:
            self._raise_level(writes[-1])
        writes[-1].add(commands, size, done)
        self.intake.add_commands(len(commands), size)

    def write_behind(self, commands: Sequence[Command], size: int, done: ReplyCallback) -> bool:
        """Queue `commands` like `write`, for a client that still waits for earlier writes; return
        False, and do nothing, if the client must wait for those first.

        The commands are executed only after the earlier ones were, and are answered after them.
        """
        if self.gate.closed or self._overgrown:
            return False  # a refusal would overtake the earlier writes
        batches = self._proposals.batches
        oldest = batches[0].pending if batches else self._writes[0] if self._writes else None
        cutoff_ms = self.host.now_ms() - PIPELINING_SHARE * self.intake.deadline_ms
        if oldest is None or oldest.since_ms < cutoff_ms or self.no_writes is not None:
            return False
        if self._is_renewal is not None and self._is_renewal(commands[0]):
            return False  # under backpressure, it would overtake the earlier writes
        self.write(commands, size, done)
        self._writes[-1].pipelined = True
        return True

    def read(self, commands: Sequence[Command], size: int, done: ReplyCallback) -> None:
        """Queue the read-only `commands`, whose replies go to `done`.  They are executed on this
        member's replica once it has applied the log up to their read index, or without that wait if
        stale reads are configured.
        """
        if self.gate.closed and self.gate.refuses(commands, done):
            return
        if not self._reads.awaited:
            self._reads.since_ms = self._begin_batch()
        self._reads.add(commands, size, done)
        self.intake.add_commands(len(commands), size)

    def sync(self, done: ReplyCallback) -> None:
        """Call `done` once this member's reads reflect every command decided before this call.

        This is a read barrier; `done` gets no replies.
        """
        if not self._reads.awaited:
            self._reads.since_ms = self._begin_batch()
        self._reads.add_sync(done)
        self.intake.add_commands(1, size=0)

    def withdraw(self, command: Command, instead: Command) -> bool:
        """Replace `command`, which is still queued, with the command `instead`; return whether it
        was replaced.

        It is too late for that once the command's batch has been sent to the leader, unless every
        copy of the batch was refused.
        """
        unsent = [each.pending for each in self._proposals.batches if not each.copies]
        for pending in (*self._writes, *unsent):
            if any(each is command for each in pending.commands):
                # Make a new list: the old one may be cached as the decoded form of a sent batch.
                pending.commands = [instead if c is command else c for c in pending.commands]
                return True
        return False

    # -- feature levels --

    @property
    def supported_level(self) -> int:
        """The highest feature level (version of the command set) that this release of the software
        supports.
        """
        return self.machine.supported_level

    @property
    def level(self) -> int:
        """The feature level (version of the command set) that all members support, as recorded in
        the log.
        """
        return self.machine.level

    @property
    def usable(self) -> int:
        """The feature level (version of the command set) that the next batch may use: the highest
        that all members are known to support, even if the log does not record it yet.
        """
        level = self.machine.level
        if level >= self.machine.supported_level or not self.member:
            return level
        return max(level, self.host.peers.common_level)

    def _raise_level(self, pending: PendingBatch) -> None:
        """If all members now support a higher feature level (version of the command set) than the
        one recorded in the log, add a command to the batch `pending` that records the higher level.
        """
        if (usable := self.usable) > max(self.machine.level, pending.level):
            pending.level = usable
            pending.add([self.level_command(usable)], 0, ignore_replies)
            self.intake.add_commands(1, size=0)

    def level_command(self, level: int) -> Command:
        """Return the command that raises the state machine's feature level to `level`."""
        return [b"LEVEL", b"%d" % level]

    @property
    def leads(self) -> bool:
        """Whether this member is the leader, as far as it knows."""
        return self._node.leader == self.member

    @property
    def proposes_expiry(self) -> bool:
        """Whether this member expires leases and keys: it leads, or its leader cannot do that."""
        return self.leads or self.host.peers.leader_impaired

    def expire_lease(self, command: Command, done: ReplyCallback) -> bool:
        """Act on a lease that has run out; return whether `command` was queued as by `write`."""
        if not self.proposes_expiry:
            return False
        self.write([command], sum(map(len, command)), done)
        return True

    @property
    def unavailable(self) -> Mapping[str, str]:
        return self.gate.closed

    @property
    def takes_writes(self) -> bool:
        """Whether writes can succeed now: this member knows a leader, and no full disk blocks its
        writes.
        """
        return bool(self.member) and self._node.leader is not None and self.no_writes is None

    def _begin_batch(self) -> int:
        """Prepare for a new batch of commands: wake the host's event loop so that it will send the
        batch, and return the current cluster time in milliseconds.
        """
        self.host.wake()
        if not self.intake.ticking:
            self._is_nonmember = self._lacks_membership()
        return self.host.now_ms()

    def _lacks_membership(self) -> bool:
        """Return whether this node is outside the cluster: neither its leader, nor a voter or
        learner.  No leader answers the requests of such a node.
        """
        return not self.leads and not is_member(self.host)

    @property
    def _proposer(self) -> NodeId | None:
        """The member to which this one sends its batches of commands.  That is normally the leader,
        or None if no leader is known.

        If the consensus protocol forwards proposals to the leader by itself (`relays`), it is this
        member.
        """
        return self.member if self._node.relays else self._node.leader

    def facts(self) -> Mapping[str, str | int]:
        """Return status values by name: the IDs of this member and the leader, the last applied
        slot, and the bytes and batches in flight.
        """
        return {
            "member": self.member,
            "leader": self._node.leader or 0,
            "applied_slot": self.host.applied,
            "bytes_in_flight": self.intake.size,
            "batches_in_flight": len(self._proposals.batches),
        }

    def stored(self) -> Mapping[str, str]:
        return self.machine.facts()

    @property
    def askers(self) -> Sequence[object]:
        """The senders, such as client connections, of the commands that remain to be executed in
        the current batch: one per command, in order.

        The list begins with the sender of the first command that has no reply yet.  It is empty if
        the batch came from another member.
        """
        if (timed := self._running_writes) is None:
            return ()
        return [sender for _, sender in timed.pending.with_senders()][sum(timed.sizes) :]

    def read_local(self, command: Command) -> Reply:
        """Execute a read on this member's replica at once, between batches; it may be stale."""
        return self.machine.read([command], self.host.now_ms())[0]

    def _reply_callback(self, pending: PendingBatch, logged: bool = True) -> OnReplies:
        """Subtract the batch `pending` from the count of commands in flight.  Return the callback
        that delivers the batch's replies to its clients.
        """
        self.intake.answered(len(pending.commands) + pending.syncs, pending.size)
        if self.gate.closed:
            # A closed service fails its reads, and its writes if a stand-in may have taken them.
            must_fail = self.stalls is not None or not logged
            if must_fail:
                pending.divert(partial(self.gate.outcomes, logged=logged))
        if self.stalls is not None:
            pending.on_error = self.stalls.reply_failed
        return pending.answer

    def _fail(self, pending: PendingBatch, outcome: NotExecuted | Unknown) -> None:
        """Answer `pending` with `outcome`, and refuse what its clients have pipelined behind it."""
        self._reply_callback(pending)
        pending.fail(outcome, BEHIND if isinstance(outcome, Unknown) else outcome)

    # -- the host's side: see `Application` --

    @property
    def time_ms(self) -> int:
        """The latest timestamp in the applied log, in milliseconds.  It is a lower bound for the
        cluster's current time.
        """
        return self.sessions.time_ms

    def requests(self) -> list[Request]:
        """Return the requests to submit to the consensus protocol in this event-loop turn: the
        batches to propose and, if reads are waiting, one request for a read index.
        """
        if not self.member:
            return []
        self._proposals.follow(None if self._is_nonmember else self._proposer)
        unconfirmed = self._awaits_confirmation()
        if self._reads.awaited and not unconfirmed:
            self._submit_reads()
        if unconfirmed:  # the reply to a write shows the data too
            self._handle_blocked_writes()
            self._writes_blocked = False
        # A single batch goes on collecting writes if the one in flight is about to be answered.
        elif len(self._writes) != 1 or not self._proposals.answers_soon():
            while self._writes and self._proposals.has_room and self.no_writes is None:
                self._proposals.send(self._writes.popleft())
            if self._writes:
                self._handle_blocked_writes()
            self._writes_blocked = bool(self._writes)
        self._count_queued()
        read_requests, self._requests = self._requests, []
        return (
            read_requests + self._proposals.proposals() if self._proposals.held else read_requests
        )

    def _handle_blocked_writes(self) -> None:
        """Handle queued writes that cannot be sent now, because of backpressure or a full disk.

        Renewals of leases and sessions are taken out and sent anyway, so that no lease or session
        expires.  The other writes stay queued under backpressure, and fail if the disk is full,
        except for deletions.
        """
        refusal = self.no_writes
        may_log = refusal is None or refusal.reason in (Reason.DISK_FULL, Reason.DISK_FAILS)
        if self._is_renewal is not None and may_log:
            renewals = PendingBatch(self.host.now_ms())
            for pending in self._writes:
                if refusal is None:
                    pending.move_to(renewals, self._is_renewal)
                else:  # a pipelined deletion must not overtake its client's earlier writes
                    may_delete = not pending.pipelined
                    pending.move_to(renewals, partial(self._is_essential, may_delete=may_delete))
            if renewals.awaited:
                self._writes = deque(each for each in self._writes if each.awaited)
                mark("lease.renewal-overtakes")
                self._proposals.send(renewals)
        if refusal is not None and not self._waits_for_outcome():
            for _ in range(len(self._writes)):  # a callback may write again, and again
                self._fail(self._writes.popleft(), refusal)

    def _is_pipelined(self) -> bool:
        """Return whether any unanswered batch has writes from `write_behind`."""
        sent = (each.pending for each in self._proposals.batches)
        return any(pending.pipelined for pending in chain(sent, self._writes))

    def _waits_for_outcome(self) -> bool:
        """Return whether the queued writes must not fail yet, because a client would then get their
        errors before the replies to its earlier writes.
        """
        return bool(self._proposals.batches) and any(each.pipelined for each in self._writes)

    def may_use_reserve(self, value: bytes) -> bool:
        """Return whether the encoded batch `value` may use the reserved space of a full disk.

        Only a batch that contains nothing but renewals and deletions may, from any member.
        """
        if self._is_renewal is None or len(value) > MAX_BATCH or not (batch := decode_batch(value)):
            return False
        return bool(batch.commands) and all(map(self._is_essential, batch.commands))

    def _is_essential(self, command: Command, may_delete: bool = True) -> bool:
        """Return whether `command` may use what is left of the log on a full disk."""
        if self._is_renewal is not None and self._is_renewal(command):
            return self.host.has_reserve
        if (stalls := self.stalls) is None or not may_delete:
            return False
        return stalls.host.accepts_deletions and stalls.multiplexer.serves_deletion(command)

    def _reclaim_space(self, stalls: Supervisor, commands: Sequence[Command]) -> None:
        if stalls.host.storage.needs_deletions and any(
            map(stalls.multiplexer.frees_space, commands)
        ):
            stalls.host.reclaim_space()

    def _count_queued(self) -> None:
        """Update `intake.waiting`, the number of commands that are queued but not sent yet."""
        self.intake.waiting = len(self._reads.commands) + self._reads.syncs
        for pending in self._writes:
            self.intake.waiting += len(pending.commands)

    def _submit_reads(self) -> None:
        """Serve this turn's reads: at once if they may be stale, else by read index or log."""
        reads, self._reads = self._reads, PendingBatch()
        now_ms = self.host.now_ms()
        # Only a batch may remove an expired key, so reads then go through the log.
        has_expired_keys = self.no_writes is None and self.machine.due(now_ms)
        if self._stale_reads:
            if has_expired_keys and not self._proposals.batches:
                self._writes.append(PendingBatch(now_ms))  # an empty batch advances the time
            self._execute_reads(reads)
        elif has_expired_keys and reads.commands:  # a mere `sync` needs a read index, not a batch
            self._writes.append(reads)
        else:
            self._request_read_index(reads, now_ms)

    def _request_read_index(self, reads: PendingBatch, now_ms: int) -> None:
        self._token += 1
        self._read_requests[self._token] = reads
        reads.asked_ms = now_ms
        self._requests.append(Read(self._token))

    def _execute_reads(self, reads: PendingBatch, prefetched: bool = False) -> None:
        """Execute and answer `reads`, except for those that must first wait for the disk."""
        if self._cold_reads is not None and not prefetched:
            self._cold_reads.set_aside(reads, self.host.now_ms)
        if not reads.commands:  # only `sync` calls are left, which get no replies
            self._reply_callback(reads)(())
            return
        timed = self._running_reads = self.stats.timed(
            reads, self._reply_callback(reads, logged=False)
        )
        replies = self.machine.read(reads.commands, self.host.now_ms(), timed.on_replies)
        self._running_reads = None
        assert len(replies) == len(reads.commands), (len(replies), len(reads.commands))
        self._record_execution(timed, replies, reads=True)

    def _record_execution(self, timed: TimedBatch, replies: Sequence[Reply], reads: bool) -> None:
        self.stats.executed(timed, replies, reads)
        self.intake.record_execution(timed.pending.size, timed.times[-1] - timed.times[0])

    def application_message(self, src: NodeId, payload: bytes) -> None:
        """Handle a message from the service on member `src`.  It is a forwarded batch of commands,
        the refusal of such a batch, or a question or answer between members.
        """
        if not self.member:
            return  # dropped; the sender must cope with lost messages anyway
        if self.peer_queries.handles(payload):
            self.peer_queries.on_message(src, payload)
        elif self.lease_queries.handles(payload):
            self.lease_queries.on_message(src, payload)
        elif self.sql_queries.handles(payload):
            self.sql_queries.on_message(src, payload)
        elif self.contents is not None and payload.startswith(content_messages.TAG):
            self.contents.on_message(src, payload)
        else:
            self._proposals.on_message(src, payload)

    def refused(self, request: Request, reason: str) -> None:
        """Handle a proposal or a read request that the consensus protocol has refused.  The member
        that sent it retries it at its next `tick`.
        """
        if isinstance(request, Propose):
            self._proposals.refused(request.value)
        elif isinstance(request, Read) and request.token in self._read_requests:
            self._read_requests[request.token].asked_ms = 0  # overdue at the next `tick`

    def answered(self, request: Request, result: object) -> None:
        """Handle the protocol's answer to a request for a read index.  `result` is that index: the
        reads that wait for it are executed once this member has applied the log up to that slot.
        """
        assert isinstance(request, Read) and isinstance(result, int)
        reads = self._read_requests.pop(request.token, None)
        if reads is not None:  # otherwise the request was repeated, or has timed out
            self._indexed_reads.append((result, reads))

    def prepare(self, slot: Slot, value: bytes) -> bool:
        return self.stalls is None or self.stalls.cold_entries.is_loaded(slot, value)

    def apply(self, slot: Slot, value: bytes) -> None:
        """Execute a decided batch and, if it came from this member, answer its clients."""
        if not value:
            return  # a no-op of the protocol
        self._changed = True
        self.slot = slot
        batch, status, replies = self.sessions.judge(value)
        self._proposals.decided(len(value))
        if batch is None:
            if self.stalls is not None and value.startswith(SKIP_TAG):
                self.stalls.apply_skip(slot, value)
            elif self.stalls is not None and value.startswith(HOLD_TAG):
                self.stalls.apply_hold(slot, value)
            elif value.startswith(placement.PLACEMENT_TAG):
                self.sessions.placements = placement.apply_entry(self.placements, value)
            elif self.contents is not None:
                self.contents.apply(slot, value)
            return
        if status is BatchStatus.NEXT:
            if self.stalls is not None:
                self.stalls.history.add(slot, value)
                self._reclaim_space(self.stalls, batch.commands)
            own_batch = self._running_writes = self._take_waiting(batch)
            if seams.simulator is not None:
                seams.simulator.executed(len(batch.commands))
            replies = self.sessions.execute(
                batch, None if own_batch is None else own_batch.on_replies
            )
            if own_batch is not None:
                self._record_execution(own_batch, replies, reads=False)
        elif batch.origin != self.member:
            return
        elif (
            status is BatchStatus.REPEATED and (own_batch := self._take_waiting(batch)) is not None
        ):
            own_batch.on_replies(replies)
        else:
            self._proposals.on_not_executed(batch, status)

    def _take_waiting(self, batch: Batch) -> TimedBatch | None:
        """Find this member's clients that wait for the decided `batch`, and return a `TimedBatch`
        that sends them the replies and times the execution.

        Return None if no client of this member waits for the batch.
        """
        pending = self._proposals.take(batch)
        if pending is None:
            return None
        if not pending.commands:  # an empty batch only advances the time
            self._key_expiry.advanced(pending.since_ms)
        self.polling.wrote = True
        return self.stats.timed(pending, self._reply_callback(pending))

    def after_turn(self) -> None:
        """At the end of an event-loop turn, execute the waiting reads whose read index this member
        has applied.  If the state machine has changed during the turn, also call the callback
        `on_change`, and notify the components that expire keys and leases.
        """
        self.idle()
        if self._writes and self.no_writes is not None:  # a full disk may stop `requests`
            queued = len(self._writes)
            self._handle_blocked_writes()
            if len(self._writes) < queued or not self._waits_for_outcome():
                self.host.wake()
        if self._indexed_reads and not self._awaits_confirmation():
            indexed_reads, self._indexed_reads = self._indexed_reads, []
            for slot, reads in indexed_reads:
                if slot <= self.host.applied:
                    self._execute_reads(reads)
                else:
                    self._indexed_reads.append((slot, reads))
        if (
            self._cold_reads is not None
            and self._cold_reads.waiting
            and not self._awaits_confirmation()
        ):
            for reads in self._cold_reads.take_ready():
                self._execute_reads(reads, prefetched=True)
        if self.member and self._node.leader != self._leader:
            self._leader = self._node.leader
            self.disturbances += 1
        if self._changed:
            self._changed = False
            self._key_expiry.watch()
            self.on_change()
            if self.leases is not None:
                self.leases.changed()
        if not self.member:
            return
        proposals = self._proposals
        self.intake.peers_waiting = proposals.for_others
        unblocked = self._writes_blocked and proposals.has_room
        misrouted = (
            proposals.batches and self._proposer != proposals.leader and not self._is_nonmember
        )
        if (
            proposals.resend_all
            or unblocked
            or misrouted
            or (proposals.held and proposals.has_proposals)
        ):
            self._writes_blocked = False
            self.host.wake()

    def snapshot(self) -> Iterator[bytes]:
        """Serialize the state machine and the sessions that deduplicate retried batches; return the
        snapshot as chunks of bytes.
        """
        return self.sessions.snapshot()

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Load the state from a snapshot.  If the snapshot already includes the effects of batches
        that this member has in flight, send the replies to their clients.
        """
        self.sessions.restore(chunks)
        self._restored()

    def checkpoint(self, directory: Path) -> Iterator[bytes]:
        return self.sessions.checkpoint(str(directory))

    def restore_checkpoint(self, chunks: Iterable[bytes], directory: Path) -> None:
        self.sessions.restore(chunks, str(directory))
        self._restored()

    def _restored(self) -> None:
        """Begin a new history, and answer the batches in flight that the snapshot includes."""
        self._changed = True
        if self.stalls is not None:
            self.stalls.history = History()
        for pending, replies in self._proposals.restored():
            self._reply_callback(pending)(replies)

    def _advance_time(self) -> None:
        """As the leader, propose an empty batch if any key has expired.  Applying the batch
        advances the state machine's clock, which removes expired keys.
        """
        if not self.member:
            return  # the host runs, but clients are not served yet
        now_ms = self.host.now_ms()
        in_flight = self._proposals.batches
        may_propose = self.proposes_expiry and self.no_writes is None
        at_limit = sum(not each.pending.commands for each in in_flight) >= MAX_EMPTY_BATCHES
        if may_propose and not at_limit and self.machine.due(now_ms):
            self._writes.append(PendingBatch(now_ms))
            self.host.wake()

    def digest(self) -> bytes:
        """Return a 32-byte digest that is the same for identical replicas."""
        return self.sessions.digest()

    def _time_out_writes(self, sent_cutoff_ms: int, cutoff_ms: int, refusal: NotExecuted) -> None:
        """Fail the batches that began before `cutoff_ms` with `refusal`, if they were certainly not
        executed.  Those that may be in the log fail as unknown, if they began before
        `sent_cutoff_ms`.

        One failure takes all batches up to the last `pipelined` one with it.  Otherwise the next
        batch would tell the members to skip the failed one, and they would execute the rest.
        """
        batches = self._proposals.batches
        fails_with_previous = not_executed = False
        while batches:
            oldest = batches[0]
            batch_cutoff_ms = sent_cutoff_ms if oldest.copies else cutoff_ms
            if not fails_with_previous and oldest.pending.since_ms >= batch_cutoff_ms:
                break
            # Behind a batch that is never executed, no copy that was sent so far can be the next.
            not_executed = not_executed or not oldest.copies
            self._proposals.pop()
            mark("batch.timed-out")
            if not not_executed:
                self.disturbances += 1
            self._fail(oldest.pending, (self.no_writes or refusal) if not_executed else UNKNOWN)
            fails_with_previous = self._is_pipelined()
        while self._writes and not self._waits_for_outcome():
            if not fails_with_previous and self._writes[0].since_ms >= cutoff_ms:
                break
            self._fail(self._writes.popleft(), refusal)
            fails_with_previous = self._is_pipelined()

    def tick(self, now_ms: int) -> None:
        """Resend unanswered batches and reads, and time out commands that have waited too long."""
        if self.stalls is not None:
            self._overgrown = self.stalls.overgrown()
        cutoff_ms = now_ms - self.intake.deadline_ms
        refusal = NO_LEADER if self._node.leader is None else NO_ANSWER
        sent_cutoff_ms = cutoff_ms  # a batch that may be in the log always gets its full time
        self._is_nonmember = self._lacks_membership()
        if self._is_nonmember:
            cutoff_ms = now_ms + 1  # all others time out now, since waiting would not help
            refusal = NO_MEMBER
        self._time_out_writes(sent_cutoff_ms, cutoff_ms, refusal)
        if self._reads.awaited and self._reads.since_ms < cutoff_ms:
            # While the disk hangs, no turn submits these reads.
            reads, self._reads = self._reads, PendingBatch()
            self._fail(reads, refusal)
        self._proposals.resend_overdue(now_ms)
        for token, reads in list(self._read_requests.items()):
            if reads.since_ms < cutoff_ms:
                self._fail(self._read_requests.pop(token), refusal)
            elif reads.asked_ms < now_ms - RESEND_MS:
                self._request_read_index(self._read_requests.pop(token), now_ms)
        timed_out = [reads for _, reads in self._indexed_reads if reads.since_ms < cutoff_ms]
        self._indexed_reads = [
            each for each in self._indexed_reads if each[1].since_ms >= cutoff_ms
        ]
        for reads in timed_out:
            self._fail(reads, refusal)
        if self._cold_reads is not None:
            for reads in self._cold_reads.take_older(cutoff_ms):
                self._fail(reads, SLOW_DISK)
        self._count_queued()
        self.host.wake()
