"""A member of a cluster in a thread of another program.

The thread has an event loop of its own, so callers may be threads, coroutines or a notebook, and
none of them blocks the node.  The rest of the process is left alone; for a process that only runs a
node see `comitia.service.member_process`.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import selectors
import socket
import threading
from collections import deque
from collections.abc import Sequence
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from comitia.embedded import fork_snapshot
from comitia.embedded.applied_index import AppliedIndex
from comitia.embedded.call import PendingCall
from comitia.embedded.errors import NotExecuted, OutcomeUnknown
from comitia.embedded.ipc import server
from comitia.embedded.machine import NOOP, NOT_EXECUTED, ObjectMachine
from comitia.embedded.mutation_check import MutationCheck
from comitia.embedded.schema_check import SchemaCheck
from comitia.embedded.serialization import SchemaUsage
from comitia.embedded.stall_detection import StallDetector
from comitia.errors import Error
from comitia.kernel import Slot
from comitia.machines.reply import Reply
from comitia.machines.sessions import NOT_KEPT
from comitia.machines.state_machine import Command
from comitia.node.config import Config
from comitia.node.host import Host
from comitia.node.listen_addresses import listening
from comitia.protocols.raft import PROTOCOL
from comitia.protocols.raft.raft import Raft
from comitia.service import outcome
from comitia.service.batching.coalescing import Coalescing
from comitia.service.batching.rounds import CallerRounds, LeaderRounds
from comitia.service.lease_expiry import LeaseExpiry
from comitia.service.lease_recovery import LeaseRecovery
from comitia.service.member import ClusterMember
from comitia.service.replicated import ReplicatedService
from comitia.system.logging import Logger

SEGMENT_BYTES = 1 << 20
"""The size of each of the log's files, of which there are at least two: most objects are small."""
LOG_BYTES = 4 << 20
"""The log is cut when it has grown by this much, or by the size of the object."""
SINGLE_MEMBER_TIMEOUTS = {"election_timeout_ms": 50, "heartbeat_ms": 40}
"""Timeouts for a single member: no other could lead."""
CLUSTER_TIMEOUTS = {"election_timeout_ms": 1500, "heartbeat_ms": 150, "clock_drift_ms": 150}
"""Other threads may block the interpreter for a second: no reason to elect another leader."""
DAY_MS = 24 * 3600 * 1000
MAINTENANCE_S = 0.5
CLOSE_S = 75.0
DRAIN_S = 1.0
"""How long a clean stop may take to finish the calls under way: a majority may be missing."""
DISCONNECT_S = 1.0
"""How long other processes may take to read their last answers: one may be paused."""
SNAPSHOT_S = 60.0
"""How long a clean stop may take for a last snapshot: some seconds for a million entries."""
STEP_S = 2.0
"""How long the node may take to begin its log with that snapshot."""
WARN_AFTER_S = 3.0
"""A program that has to wait this long at its end logs the reason."""

log = Logger("comitia.embedded")


class ObjectService(ReplicatedService):
    """Replicates an object."""

    def __init__(self, machine: ObjectMachine) -> None:
        # Calls arrive in rounds, so the rules that collect the commands of clients are off.
        self._coalescing = Coalescing(enabled=False)
        super().__init__(
            machine,
            deadline_ms=DAY_MS,  # each call has a deadline of its own
            coalescing=self._coalescing,
            pacing=LeaderRounds(self.is_distant),
        )
        self.polling.enabled = False
        self._object = machine
        self.executed: AppliedIndex | None = None

    def is_distant(self) -> bool:
        """Return whether the network takes most of a round."""
        return 2 * self.host.round_trip_ms / 1000 > self._coalescing.latency_s

    def apply(self, slot: Slot, value: bytes) -> None:
        if self.member and self.executed is not None:
            assert isinstance(self._node, Raft)
            self.executed.note(self._node, slot)  # first: a caller with an answer relies on it
        super().apply(slot, value)

    @property
    def usable(self) -> int:
        """Version 1 is known to all members, even before they have met."""
        return max(1, super().usable)

    def level_command(self, level: int) -> Command:
        """Also bring the initial object, while there is none."""
        begin = b"" if self._object.level else self._object.begin_with()
        return [b"LEVEL", b"%d" % level, b"%d" % self._object.supported_level, begin or b"-"]


class EmbeddedMember:
    """Runs an object's member until it is closed."""

    def __init__(self, machine: ObjectMachine, config: Config, operated: bool) -> None:
        """Start, and wait until the object is restored; other members may come later.

        With `operated`, operators' commands such as `comitia status` can reach the member.  Raises
        Locked, PortTaken, SnapshotError, Corrupt, BookError, OSError.
        """
        Logger.to_logging = True
        self.machine = machine
        machine.copies = fork_snapshot.CAN_FORK
        machine.alone = not config.members
        machine.guard = MutationCheck(machine)
        self._service = ObjectService(machine)
        self._leases = LeaseExpiry(self._service, machine)
        self._recall = LeaseRecovery(self._service, self._leases.present)
        self._config, self._operated = config, operated
        self._asked: deque[PendingCall] = deque()  # queries
        self._wanted: deque[PendingCall] = deque()  # commands
        self._rounds = CallerRounds(self._take, self._service.is_distant)
        self._agreement = SchemaCheck(machine, self._service, self._again, self._tell)
        self._open: dict[PendingCall, None] = {}  # the calls without an answer
        self._look_s = math.inf  # when the first of them is late
        self._door: asyncio.Server | None = None
        self._visitors: set[server.IPCConnection] = set()
        self._waking = False
        self._host: Host | None = None
        self._serving = False
        self._ended: tuple[type[NotExecuted], str] | None = None
        """The outcome for calls made after the end."""
        self._ready: Future[None] = Future()
        self._closing = asyncio.Event()
        self._selector = selectors.DefaultSelector()
        self._thread = threading.Thread(target=self._run, name="comitia", daemon=True)
        self._thread.start()
        self._ready.result()

    # -- the callers' side, in any thread --

    def take(self, ask: PendingCall) -> None:
        """Get an answer for `ask`."""
        if ask.way == "command":
            self._wanted.append(ask)
            due = self._rounds.due(len(self._wanted))
        else:
            self._asked.append(ask)
            due = True
        if self._ended is not None:
            kind, why = self._ended
            ask.end(kind(why))
        elif due and not self._waking:
            try:
                self._waking = True
                self._loop.call_soon_threadsafe(self._take)
            except RuntimeError:  # it has just been closed
                ask.end(server.MemberClosed("it was closed"))
            except BaseException:  # of a signal handler: other callers count on being accepted, too
                self._loop.call_soon_threadsafe(self._take)
                raise

    @property
    def over(self) -> bool:
        """Return whether the member has stopped, after a failure or `close`."""
        return self._ended is not None

    @property
    def is_here(self) -> bool:
        """Return whether the caller runs in the member's own thread."""
        return threading.current_thread() is self._thread

    def close(self) -> None:
        """Stop cleanly; calls under way get their outcomes."""
        if self._thread.is_alive():
            with contextlib.suppress(RuntimeError):  # the loop has just ended by itself
                self._loop.call_soon_threadsafe(self._closing.set)
            self._thread.join(CLOSE_S)

    def let_go(self) -> None:
        """In a child process: release the parent's folder, ports and connections.

        Otherwise they would stay in use as long as the child lives.  Objects that refer to them
        stay unchanged, and find them closed.
        """
        if self._host is None or self._ended is not None:
            return
        nowhere = os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC)
        for fd in (self._host.storage.lock, *map(_fileno, self._selector.get_map())):
            os.dup2(nowhere, fd, inheritable=False)
        os.close(nowhere)

    # -- the member's thread --

    def _run(self) -> None:
        try:
            with asyncio.Runner(loop_factory=self._made_loop) as runner:
                runner.run(self._live())
        except BaseException as error:  # noqa: BLE001 - the caller of `open` receives the error
            if not self._ready.done():
                self._ready.set_exception(error)
            elif error is not self._failure:  # otherwise the host has reported it
                log.error("the member stops", error=repr(error))

    @property
    def _failure(self) -> BaseException | None:
        """Return why the member had to stop, if it had to."""
        failure = None if self._host is None else self._host.failure
        return failure.exception() if failure is not None and failure.done() else None

    def _on_error(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Handle an error in the loop: the reason is enough where it says what to do."""
        error = context.get("exception")
        if error is not self._failure or not isinstance(error, Error):
            loop.default_exception_handler(context)

    def _made_loop(self) -> asyncio.AbstractEventLoop:
        return asyncio.SelectorEventLoop(self._selector)

    async def _live(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._loop.set_exception_handler(self._on_error)
        config = self._config
        member = self._assembled()
        host = self._host = member.host
        host.compaction.log_bytes, host.compaction.early = LOG_BYTES, False
        host.storage.paces_threads = False
        async with contextlib.AsyncExitStack() as opened:
            opened.push_async_callback(self._part)
            ports = opened.enter_context(contextlib.ExitStack())  # released even without a start
            opened.push_async_callback(member.close)
            listen = None
            if config.members:
                listen = ports.enter_context(listening("peer", config.peer))
            if self._operated:
                member.serve_operators(listening("http", config.http))
            await self._serve(member, listen)

    async def _serve(self, member: ClusterMember, listen: socket.socket | None) -> None:
        """Start `member` and serve until it fails or is closed."""
        host = member.host
        restored = asyncio.Event()

        def on_settled() -> None:
            if not restored.is_set():
                executed = self._service.executed = AppliedIndex(Path(self._config.data))
                executed.repeat(host, self.machine.alone)
                restored.set()

        host.on_settled = on_settled
        starting = asyncio.ensure_future(self._start(member, listen))
        loaded = asyncio.ensure_future(restored.wait())
        closing = asyncio.ensure_future(self._closing.wait())
        caring: asyncio.Task[None] | None = None
        try:
            await asyncio.wait({starting, loaded}, return_when=asyncio.FIRST_COMPLETED)
            if starting.done():
                starting.result()
            await self._open_door()  # other members may come later
            await asyncio.wait({starting, closing}, return_when=asyncio.FIRST_COMPLETED)
            if starting.done():
                starting.result()
            caring = asyncio.ensure_future(self._care(host))
            ends: set[asyncio.Future[Any]] = {host.failure, closing, caring}
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
            if host.failure.done():
                host.failure.result()
            if caring.done():
                caring.result()
            await self._leave_snapshot(host)
            await self._finish()
        finally:
            for task in (starting, loaded, closing, caring):
                if task is not None:
                    task.cancel()
            await asyncio.wait({starting})
            self._recall.stop()
            self._leases.stop()
            if self._door is not None:
                self._door.close()

    def _assembled(self) -> ClusterMember:
        options: dict[str, Any] = {
            **(CLUSTER_TIMEOUTS if self._config.members else SINGLE_MEMBER_TIMEOUTS)
        }
        config = msgspec.structs.replace(self._config, options=options)
        return ClusterMember(
            config, PROTOCOL, self._service, operated=self._operated, segment_bytes=SEGMENT_BYTES
        )

    async def _start(self, member: ClusterMember, listen: socket.socket | None) -> None:
        await member.start(listen)
        self._service.attach(member.host)
        self._leases.start()
        if self._config.members:
            self._service.sync(lambda _: self._recall.start())
        self._service.intake.on_room(self._take)
        self._serving = True
        self._take()

    async def _care(self, host: Host) -> None:
        """Activate the methods of a new version once all members run it.

        Save the object when a command ran out of memory, and compare it with the others'.
        """
        while True:
            await asyncio.sleep(MAINTENANCE_S)
            if self.machine.starved and not host.compaction.running:
                self.machine.starved = False
                host.compaction.begin()
            if host.view.leader == host.id and self.machine.level < self._service.usable:
                self._service.write([NOOP], 1, lambda replies: None)
            self._agreement.comparing.look(host)

    async def _finish(self) -> None:
        """Accept no new calls, which the next member will execute, and answer those under way."""
        self._serving = False
        until_s = self._loop.time() + DRAIN_S
        while any(ask.handed_in for ask in self._open) and self._loop.time() < until_s:
            await asyncio.sleep(0.001)

    async def _leave_snapshot(self, host: Host) -> None:
        """Save a snapshot, so that the next start repeats no commands: its code may differ."""
        if host.waiting is not None:
            return  # it has not begun, and takes no steps
        slot, until_s = host.applied, self._loop.time() + SNAPSHOT_S
        word = self._loop.call_later(
            WARN_AFTER_S, log.warning, "the end waits until the object is written down: it is large"
        )
        taken, begun = 0, False
        while host.snapshot_slot < slot and self._loop.time() < until_s:
            if not host.compaction.running:
                if begun and host.compaction.taken == taken:
                    break  # it was impossible, which has been reported
                if begun:  # the log must begin with it, which takes a step
                    until_s = min(until_s, self._loop.time() + STEP_S)
                if not begun:
                    taken, begun = host.compaction.taken, True
                    host.compaction.begin()
            await asyncio.sleep(0.002)
        word.cancel()

    async def _open_door(self) -> None:
        """The object is restored: serve this process, and others of the program."""
        StallDetector(self.machine)
        self.machine.compares = True
        try:
            sock = server.open_listener(Path(self._config.data))
        except OSError as error:  # a file system without sockets
            log.warning("other processes cannot use this folder", reason=str(error))
        else:
            self._door = await self._loop.create_server(
                lambda: server.IPCConnection(self._take_all, self._visitors), sock=sock
            )
        self._ready.set_result(None)

    def _take_all(self, asked: Sequence[PendingCall]) -> None:
        """Accept the calls of another process."""
        for ask in asked:
            (self._wanted if ask.way == "command" else self._asked).append(ask)
        if self._ended is not None:
            kind, why = self._ended
            for ask in asked:
                ask.end(kind(why))
        elif self._asked or self._rounds.due(len(self._wanted)):
            self._take()

    def _take(self) -> None:
        """Take calls from their callers, as far as there is room."""
        self._waking = False  # first, so that later callers wake the loop again
        if self._asked:
            self._hand_in(self._asked)
        if self._wanted and self._rounds.due(len(self._wanted)):
            self._rounds.taken(self._hand_in(self._wanted))
            more = self._wanted and self._serving and not self._service.intake.full
            if more and self._rounds.due(len(self._wanted)):
                self._loop.call_soon(self._take)  # later callers may not have woken it

    def _hand_in(self, asked: deque[PendingCall]) -> int:
        """Hand in the calls; return how many of them are newly under way."""
        service, machine, agreement = self._service, self.machine, self._agreement
        level, now_s, now_ms, count = service.usable, self._loop.time(), 0, 0
        waiting: list[PendingCall] = []
        if self._serving and service.host.timed:
            now_ms = service.host.now_ms()
        while asked and not service.intake.full:
            ask = asked.popleft()
            if ask.over:
                continue
            if ask.until_s <= now_s and ask.way != "local":
                self._tell(ask, NotExecuted(self._trouble()))
                continue
            self._open[ask] = None
            if ask.until_s < self._look_s:
                self._look_s = ask.until_s
                self._loop.call_at(ask.until_s, self._look)
            command = ask.command
            method = command[0].startswith(b".")
            if method and (why := machine.refusal(command[0], level)) is not None:
                self._tell(ask, NotExecuted(why))
            elif ask.way == "local":
                self._tell(ask, caller_outcome(machine.read([command])))
            elif not self._serving:
                waiting.append(ask)
            elif ask.way == "query":
                ask.handed_in = True
                service.read([command], sum(map(len, command)) + 100, partial(self._done, ask))
            else:
                if method:
                    # The deadline for its execution, by the time that members share.
                    until_ms = now_ms and now_ms + int(1000 * max(0.0, ask.until_s - now_s)) + 1
                    look = None if machine.alone else SchemaUsage()
                    try:
                        command = machine.written(command, until_ms, level, look)
                        if look is not None and not agreement.covers(look):
                            agreement.ask(ask, look)
                            continue
                        if agreement.lacking:
                            command = machine.without(command, agreement.lacking)
                    except NotExecuted as error:
                        self._tell(ask, error)
                        continue
                    ask.command = command
                ask.handed_in = True
                service.write([command], sum(map(len, command)) + 100, partial(self._done, ask))
                count += 1
        asked.extendleft(reversed(waiting))
        return count

    def _again(self, ask: PendingCall) -> None:
        """Take `ask` once more, unless its caller has given up."""
        self._wanted.append(ask)
        self._take()

    def _done(self, ask: PendingCall, replies: Sequence[Reply] | outcome.FailedOutcomes) -> None:
        if ask.way == "command":
            self._rounds.answered(len(self._wanted))
        self._tell(ask, caller_outcome(replies))

    def _look(self) -> None:
        """Give up the calls whose callers no longer wait."""
        now_s = self._loop.time()
        if now_s < self._look_s:
            return  # an earlier timer was here and has set another one
        for ask in [ask for ask in self._open if ask.until_s <= now_s]:
            self._give_up(ask, self._trouble())
        self._look_s = min((ask.until_s for ask in self._open), default=math.inf)
        if self._open:
            self._loop.call_at(self._look_s, self._look)

    def _trouble(self) -> str:
        """Return why there are no answers, as far as it is known."""
        host = self._host
        if host is None or host.waiting is not None:
            return (host and host.waiting) or "the member has not started yet"
        if full := host.storage.stuck or host.storage.low:
            return full
        if host.view.voters == (host.id,):
            return "the member did not come to it in time"
        missing = sorted({*host.view.voters} - {host.id, *host.links.connected})
        if missing:
            named = " and ".join(f"n{id}" for id in missing)
            return f"no answer from a majority in time: {named} cannot be reached"
        return "no answer from a majority in time"

    def _give_up(
        self, ask: PendingCall, why: str, not_executed: type[Exception] = NotExecuted
    ) -> None:
        if ask.repeatable or self._service.withdraw(ask.command, NOOP):
            self._tell(ask, not_executed(why))
        else:
            self._tell(ask, OutcomeUnknown(why))

    def _tell(self, ask: PendingCall, reply: Reply | Exception) -> None:
        self._open.pop(ask, None)
        ask.end(reply)

    async def _part(self) -> None:
        """End the service: every waiting caller gets the outcome of its call."""
        why = self._failure
        kind = server.MemberClosed if why is None else NotExecuted
        message = "it was closed"
        if why is not None:
            message = f"the member stopped: {why if isinstance(why, Error) else repr(why)}"
        self._ended = kind, message
        for ask in (*self._open, *self._asked, *self._wanted):
            self._give_up(ask, message, kind)
        for visitor in self._visitors:
            visitor.part()
        until_s = self._loop.time() + DISCONNECT_S
        while self._visitors and self._loop.time() < until_s:
            await asyncio.sleep(0.001)
        for visitor in self._visitors:
            visitor.abort()


def _fileno(file: Any) -> int:
    return file if isinstance(file, int) else int(file.fileno())


def caller_outcome(replies: Sequence[Reply] | outcome.FailedOutcomes) -> Reply | Exception:
    """Return the meaning of a service's answer for the caller of one command."""
    reply = replies[0]
    if isinstance(reply, outcome.NotExecuted):
        return NotExecuted(reply.text)
    if isinstance(reply, outcome.Unknown):
        return OutcomeUnknown(reply.text)
    if reply == NOT_KEPT:
        return OutcomeUnknown("the call was executed, but what it returned is not known")
    if isinstance(reply, bytes) and reply.startswith(NOT_EXECUTED):
        return NotExecuted(reply.removeprefix(NOT_EXECUTED).decode())
    return reply
