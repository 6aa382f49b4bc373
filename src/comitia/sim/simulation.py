"""The simulator's event loop: it orders all events in virtual time, as one seed determines.

The loop takes the next event from a heap, executes it on the cluster, and checks the invariants.
An event is a plain tuple (time, number, kind, host, ...); the number breaks ties.  Nothing is
recorded by default: a failing seed is simply run again.

After `steps` steps all faults are healed, and the cluster must recover (`liveness_check.py`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from heapq import heapify, heappop, heappush
from typing import Any, Final

from comitia.kernel import ByzantineFaults, Invariant, NodeId, Propose, Request, Slot, Timer, View
from comitia.kernel.stable_state import Values
from comitia.sim.admission import SimulatedAdmission
from comitia.sim.client import SimulatedClient
from comitia.sim.cluster import Cluster, Make
from comitia.sim.events import (
    CALL,
    CHAOS,
    CLIENT,
    FORWARD,
    MESSAGE,
    SAVED,
    SNAPSHOT,
    SYNC,
    TIMER,
    TURN,
)
from comitia.sim.faults.byzantine import Adversary
from comitia.sim.faults.injector import FaultInjector
from comitia.sim.faults.kinds import IDENTITY, Plan
from comitia.sim.faults.lost_disks import DiskLossInjector
from comitia.sim.host import Host, Received
from comitia.sim.rng import Rng
from comitia.sim.workload import Op, Workload

DEFAULT_BASE_TIMEOUT_MS: Final = 300
"""The base timeout (see `Plan`) for protocols whose nodes set no timer when they start."""


class Simulation(Cluster):
    """A cluster whose events, delays and faults are all drawn from one seed."""

    def __init__(
        self,
        seed: int,
        plan: Plan,
        make: Make,
        invariants: Sequence[Invariant],
        workload: Workload,
        view: Callable[[Any], View],
        laws: bool = False,
        adversary: Adversary | None = None,
        rolling: Mapping[str, Sequence[Any]] | None = None,
    ) -> None:
        """Create the simulation for `seed`, with the cluster size and the faults in `plan`.

        `view` is a function that returns a node's status, such as its role and its leader.
        `rolling` maps each protocol option that a simulated rolling upgrade may change to the
        option's possible values.
        """
        ids = range(1, plan.voters + plan.spares + 1)
        liars = adversary.liars if adversary else frozenset()
        super().__init__(ids, make, invariants, workload, laws, liars)
        self.adversary, self.view = adversary, view
        self.seed, self.plan = seed, plan
        self.heap: list[tuple[Any, ...]] = []
        self.number = self.events = 0
        self.rng = Rng(seed, "network")
        self.client_rng = Rng(seed, "clients")
        self.node_rng = Rng(seed, "nodes")
        self.unit = 0
        self.base_timeout_ms = 0
        self.injector = FaultInjector(self, rolling or {})
        self.faults_on = True
        self.disk_losses: DiskLossInjector | None = None
        """Tracks the lost disks; None in runs that lose none."""

        # The network: links are numbered source * width + destination.
        self.width = len(ids) + 1
        self.blocked = bytearray(self.width * self.width)
        self.slow = [1] * (self.width * self.width)
        self.clear_at = [0] * (self.width * self.width)
        self.fifo = "reorder" not in plan.faults
        self.loss, self.duplicate = plan.loss, plan.duplicate
        self.delay = self.delay_tail = self.sync_least = self.sync_tail = self.hold = 0

        # Per host: when its pause ends, the state of its disk, and whether a turn is open.
        self.stopped = dict.fromkeys(ids, 0)
        self.slow_sync = dict.fromkeys(ids, 1)
        self.disk_free_at = dict.fromkeys(ids, 0)
        self.syncing: dict[NodeId, int] = {}
        self.open_turns: set[NodeId] = set()
        self.streaming: set[tuple[NodeId, NodeId]] = set()
        self.transfer = 0
        """The extra time that a snapshot takes over the network, compared with a message."""
        self.installs: Counter[NodeId] = Counter()
        """How many snapshots each host has installed."""
        self.writing = False
        """Whether clients keep writing after everything has healed."""
        self.clients = [SimulatedClient(number) for number in range(1, plan.clients + 1)]
        self.by_process = {client.process: client for client in self.clients}
        self.members: Sequence[NodeId] = ()
        """The members that clients ask after healing: a removed member hears of no decisions."""
        self.lies: ByzantineFaults | None = None
        """The protocol's Byzantine faults, if it tolerates any."""
        self.tolerated = 0
        """How many members may be Byzantine or have lost their state at the same time.

        If it is not 0, a member that has lost its disk may rejoin.
        """
        self.rejoins = bool(getattr(make(1, {}), "rejoins", False))
        if not self.rejoins and not IDENTITY.keys().isdisjoint(plan.faults):
            self.disk_losses = DiskLossInjector(self, SimulatedAdmission(self, ids[: plan.voters]))

    # The loop.

    def begin(self) -> None:
        """Start the hosts and the clients."""
        if self.disk_losses is not None:
            self.disk_losses.admissions.bootstrap()
        for host in self.hosts.values():
            self.start(host)
        self.keep_pace(max(1, self.base_timeout_ms or DEFAULT_BASE_TIMEOUT_MS))
        for client in self.clients:
            self.at(self.client_rng.waiting(self.plan.think * self.unit), CLIENT, None, client, 0)
        self.injector.begin()

    def keep_pace(self, unit: int) -> None:
        """Set the simulation's time unit to `unit` microseconds, and scale the network and disk
        delays by it.  The unit is a thousandth of the base timeout, which is the longest timer that
        a node sets at startup.
        """
        plan, self.unit = self.plan, unit
        self.delay, self.delay_tail = plan.delay[0] * unit, plan.delay[1] * unit
        self.sync_least, self.sync_tail = plan.sync[0] * unit, plan.sync[1] * unit

    def run(self, steps: int) -> None:
        """Handle events until the nodes have taken `steps` more steps.  Stop early if no events are
        left, or if too many events pass without the nodes taking that many steps.
        """
        heap = self.heap
        until = self.steps + steps
        quiet = 1_000 + 20 * steps
        while heap and self.steps < until and quiet:
            quiet -= 1
            self.take(heappop(heap))

    def take(self, event: tuple[Any, ...]) -> None:
        """Advance the time to `event`, which was taken from the heap, and execute it."""
        self.events += 1
        self.time = event[0]
        kind, host = event[2], event[3]
        if host is None:
            self.handle_global_event(kind, event[4], event[5])
        elif host.node is None:
            self.lost(kind, host, event)
        elif self.stopped[host.id] > self.time:
            self.number += 1
            heappush(self.heap, (self.stopped[host.id], self.number, *event[2:]))
        elif kind == MESSAGE:
            self.receive(host, event[4], event[5])
        elif kind == TIMER:
            self.handle_timer(host, event[4], event[5])
        else:
            self.handle_host_event(kind, host, event[4], event[5])

    def at(self, delay: int, kind: int, host: Host | None, a: Any, b: Any) -> None:
        """Schedule an event of type `kind` for `host`, `delay` microseconds from now.  `a` and `b`
        are the event's arguments.
        """
        self.number += 1
        heappush(self.heap, (self.time + delay, self.number, kind, host, a, b))

    def handle_host_event(self, kind: int, host: Host, a: Any, b: Any) -> None:
        """Handle an event of the running `host`: a finished disk sync or snapshot write, the end of
        a batch of steps, or the arrival of a forwarded operation or a snapshot.  Messages and
        timers are handled elsewhere.
        """
        if kind == SYNC:
            if a == host.incarnation:
                self.sync_done(host)
        elif kind == TURN:
            if a == host.incarnation:
                self.open_turns.discard(host.id)
                self.turn_over(host)
        elif kind == FORWARD:
            self.take_forwarded(host, b)
        elif kind == SNAPSHOT:
            self.snapshot_arrived(host, a, b)
        else:
            assert kind == SAVED, kind
            if a == host.incarnation:
                self.saved(host)

    def handle_global_event(self, kind: int, a: Any, b: Any) -> None:
        """Handle an event that is not addressed to a host: a client's action, a scheduled callback
        or a fault.
        """
        if kind == CLIENT:
            self.client_acts(a, b)
        elif kind == CALL:
            a(b)
        else:
            assert kind == CHAOS, kind
            self.injector.strike(a, b)

    def lost(self, kind: int, host: Host, event: tuple[Any, ...]) -> None:
        """Discard an event that is addressed to `host` while that host is down."""
        if kind == SNAPSHOT:
            self.streaming.discard((event[4], host.id))

    # Network.

    def post(self, src: NodeId, to: NodeId, message: Any, kind: int = MESSAGE) -> None:
        if self.liars and src in self.liars and kind == MESSAGE and src != to:
            assert self.adversary is not None
            for whom, lie in self.adversary.rewrite(src, to, message):
                self.transmit(src, whom, lie, MESSAGE)
        else:
            self.transmit(src, to, message, kind)

    def transmit(self, src: NodeId, to: NodeId, message: Any, kind: int) -> None:
        """Schedule the arrival of `message`, which the network may delay, lose or duplicate."""
        if type(message) is Received:
            kind = SNAPSHOT
            if (src, to) in self.streaming:
                return  # a transfer is already in flight, and continues
            self.streaming.add((src, to))
        if src == to:
            self.number += 1
            heappush(self.heap, (self.time, self.number, kind, self.hosts[to], src, message))
            return
        link = src * self.width + to
        bits = self.rng.bits
        if self.blocked[link] or bits() < self.loss:
            if kind == SNAPSHOT:
                self.streaming.discard((src, to))
            return
        draw = bits()
        delay = (
            self.delay
            + self.delay_tail * (((32 - draw.bit_length()) << 16) + (draw & 0xFFFF)) // 98304
        )
        if self.slow[link] > 1:
            delay *= self.slow[link]
        arrival = self.time + delay
        if arrival < self.clear_at[link]:
            arrival = self.clear_at[link]
        if self.fifo:
            self.clear_at[link] = arrival
        if kind == SNAPSHOT:
            arrival += self.transfer  # sent in chunks, so later messages overtake it
        self.number += 1
        host = self.hosts[to]
        heappush(self.heap, (arrival, self.number, kind, host, src, message))
        if kind != SNAPSHOT and self.duplicate and bits() < self.duplicate:
            again = arrival + self.rng.waiting(self.delay_tail * 4)
            self.number += 1
            heappush(self.heap, (again, self.number, kind, host, src, message))

    def installed(self, host: Host, slot: Slot, state: Any) -> None:
        self.installs[host.id] += 1
        super().installed(host, slot, state)

    def forward(self, src: NodeId, to: NodeId, op: Op) -> None:
        self.post(src, to, op, FORWARD)

    def take_forwarded(self, host: Host, op: Op) -> None:
        """Propose at `host` the client operation `op`, which another host has forwarded to it as
        the leader.  `host` may have lost the leadership meanwhile.
        """
        self.request(host, Propose(op.data))

    def keep(self, host: Host) -> None:
        if host.saving is None and "compact" in self.plan.faults:
            super().keep(host)
            self.injector.save_later(host)

    def snapshot_arrived(self, host: Host, src: NodeId, received: Received) -> None:
        """Complete the transfer of a snapshot from host `src`, and deliver the snapshot to the node
        on `host`.
        """
        self.streaming.discard((src, host.id))
        self.receive_snapshot(host, src, received)

    # Timers.  Resetting a timer usually only postpones it, so its event stays in the heap and is
    # rescheduled when it comes up early.  `host.timers` holds [due time, time of the event].

    def draw(self, host: Host, options: Sequence[Any]) -> int:
        return self.node_rng.below(len(options))

    def arm(self, host: Host, timer: Timer, after: tuple[int, int]) -> None:
        low, high = after
        if not self.unit and high > self.base_timeout_ms:
            self.base_timeout_ms = high
        span = (high - low) * 1000
        delay = low * 1000 + (self.rng.bits() * (span + 1) >> 32 if span else 0)
        due = self.time + (delay * 1024 // host.rate)
        entry = host.timers.get(timer)
        if entry is not None and entry[1] <= due:
            entry[0] = due
            return
        entry = [due, due]
        host.timers[timer] = entry
        self.number += 1
        heappush(self.heap, (due, self.number, TIMER, host, timer, entry))

    def handle_timer(self, host: Host, timer: Timer, entry: list[int]) -> None:
        """Fire the timer, reschedule it if it was postponed, or ignore it if it was cancelled."""
        if host.timers.get(timer) is not entry:
            return
        if entry[0] > self.time:
            entry[1] = entry[0]
            self.number += 1
            heappush(self.heap, (entry[0], self.number, TIMER, host, timer, entry))
        else:
            self.fire(host, timer)

    # Turns and the disk.

    def finish(self, host: Host) -> None:
        if self.hold and self.faults_on:
            held = host.id in self.open_turns
            if not held and self.rng.bits() < self.hold:
                held = True
                self.open_turns.add(host.id)
                self.at(self.rng.waiting(self.unit * 3), TURN, host, host.incarnation, None)
            if held:
                self.hold_turn(host)
                return
        self.end_turn(host)

    def wrote(self, host: Host) -> None:
        instant = not self.sync_tail and not self.sync_least
        if instant and self.disk_free_at[host.id] <= self.time and not host.pending[1:]:
            self.sync(host, len(host.pending))
        elif host.id not in self.syncing:
            self.begin_sync(host)

    def begin_sync(self, host: Host) -> None:
        """Begin a disk sync (fsync) that covers all pending writes of `host`.  Later writes wait
        for the next sync.
        """
        self.syncing[host.id] = len(host.pending)
        delay = self.sync_least + self.rng.waiting(self.sync_tail)
        delay *= self.slow_sync[host.id]
        delay = max(delay, self.disk_free_at[host.id] - self.time)
        self.at(delay, SYNC, host, host.incarnation, None)

    def sync_done(self, host: Host) -> None:
        """Complete the disk sync (fsync) that is in progress on `host`, and begin the next sync if
        more writes are waiting.
        """
        self.sync(host, self.syncing.pop(host.id))
        if host.pending:
            self.begin_sync(host)

    def crash(self, host: Host, survive: int) -> None:
        self.open_turns.discard(host.id)
        self.syncing.pop(host.id, None)
        super().crash(host, survive)
        if self.disk_losses is not None:
            self.disk_losses.admissions.ended(host)

    def replace_disk(
        self, host: Host, values: Values | None, snapshots: Mapping[Slot, Any], mark: int
    ) -> None:
        super().replace_disk(host, values, snapshots, mark)
        self.cut_off(host)

    def lose_disk(self, host: Host) -> None:
        super().lose_disk(host)
        self.cut_off(host)

    def cut_off(self, host: Host) -> None:
        """Drop all messages in flight to `host`, whose disk has been lost or replaced."""
        # These messages were meant for the old disk: a connection ends with its process, and a host
        # that returns with another disk needs a new handshake.
        self.heap[:] = [
            event
            for event in self.heap
            if event[3] is not host or event[2] not in (MESSAGE, FORWARD, SNAPSHOT)
        ]
        heapify(self.heap)
        self.streaming = {(src, to) for src, to in self.streaming if to != host.id}

    def later(self, mean: int, call: Callable[[Any], None], argument: Any, rng: Rng) -> None:
        """Schedule `call(argument)` after a random delay drawn from `rng`.  The average delay is
        `mean * self.unit` microseconds.
        """
        self.at(1 + rng.waiting(mean * self.unit), CALL, None, call, argument)

    def operator_answered(self, request: Request) -> None:
        if self.disk_losses is not None:
            self.disk_losses.done(request)

    def ask(self, host: Host, request: Request) -> None:
        """Pass an operator's `request` to the node of `host`, unless its process is paused."""
        if self.stopped[host.id] <= self.time:
            self.request(host, request)

    # Clients.

    def resume_writes(self, think: int) -> None:
        """Make the clients issue operations again after the faults are healed.  `think` is their
        mean think time between operations.
        """
        self.writing, self.plan = True, replace(self.plan, think=think)
        for client in self.clients:
            if client.op is None:
                self.at(1, CLIENT, None, client, client.attempt)

    def client_acts(self, client: SimulatedClient, attempt: int) -> None:
        """Let a client begin its next operation, or retry the one in flight."""
        if attempt != client.attempt:
            return
        client.attempt += 1
        rng, unit = self.client_rng, self.unit
        op = client.op
        if op is None:
            client.seq += 1
            op = client.op = self.workload.operation(client.process, client.seq, rng)
            client.tries = 0
            self.invoke(op)
        elif op.ask is not None and client.tries and not client.refused:
            self.give_up(client, op)  # a repeated request might be executed twice
            return
        elif client.tries >= 6 and self.faults_on and rng.below(4) == 0:
            self.give_up(client, op)
            return
        client.refused = False
        client.tries += 1
        # Back off, since more attempts do not help an overloaded cluster.
        backoff = 8 if op.ask is not None else min(client.tries, 8)
        self.at(
            unit * 500 * backoff + rng.waiting(unit * 200),
            CLIENT,
            None,
            client,
            client.attempt,
        )
        hosts = [self.hosts[id] for id in self.members] or self.hosts.values()
        up = [host for host in hosts if host.node is not None]
        if up and self.stopped[(host := rng.choose(up)).id] <= self.time:
            self.attempt(op, host)
        else:
            client.refused = True

    def give_up(self, client: SimulatedClient, op: Op) -> None:
        """Let the operation `op` time out, with an unknown outcome.  Its client continues with
        further operations under a new client ID.
        """
        self.end(op, "info")
        del self.by_process[client.process]
        client.op, client.seq = None, 0
        client.process += 100
        self.by_process[client.process] = client
        self.at(self.unit, CLIENT, None, client, client.attempt)

    def retry(self, op: Op, refused: bool) -> None:
        client = self.by_process.get(op.client)
        if client is not None and client.op is op:
            client.attempt += 1
            client.refused = refused
            delay = self.client_rng.waiting(self.unit * 100)
            self.at(delay, CLIENT, None, client, client.attempt)

    def completed(self, op: Op) -> None:
        client = self.by_process[op.client]
        client.op = None
        client.attempt += 1
        if self.faults_on or self.writing or not op.data:
            delay = self.client_rng.waiting(self.plan.think * self.unit)
            self.at(delay, CLIENT, None, client, client.attempt)
        else:
            client.served = True
