"""One simulated host: a node with its disk, clock, timers, state machine and pending outputs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from typing import TYPE_CHECKING, Any

from comitia.kernel import Message, Micros, Node, NodeId, Out, Replica, Request, Slot, Timer
from comitia.kernel.node import T
from comitia.kernel.node_contract import (
    ImmutabilityCheck,
    check_node,
    check_options,
    check_timer_range,
)
from comitia.kernel.stable_state import StableCodec, Values
from comitia.sim.invariants import tuple_of
from comitia.sim.workload import Op, SimulatedStateMachine

if TYPE_CHECKING:
    from comitia.sim.cluster import Cluster

(
    SEND,
    SEND_SNAPSHOT,
    DELIVER,
    ANSWER,
    REFUSE,
    INSTALL,
    KEEP,
    EXECUTE_TENTATIVELY,
    ROLL_BACK,
    STEP,
    DELIVER_EARLY,
    ANSWER_EARLY,
) = range(12)
"""The kinds of a node's outputs, which a host buffers as tuples (kind, subject, object).

STEP carries a copy of the node, for invariants that observe a step only once it is durable.
"""

Outputs = list[tuple[int, Any, Any]]


def take_early(outputs: Outputs, early: Outputs) -> bool:
    """Move the early deliveries and answers in `outputs` to `early`, up to the first output for the
    application that must wait for the disk.  Return whether there is no such output.
    """
    rest: Outputs = []
    for at, output in enumerate(outputs):
        if output[0] in (DELIVER_EARLY, ANSWER_EARLY):
            early.append(output)
        elif output[0] in (SEND, SEND_SNAPSHOT, STEP):
            rest.append(output)
        else:
            outputs[:at] = rest
            return False
    outputs[:] = rest
    return True


class Received(Message):
    """A snapshot in transit between two hosts.  `state` is the state machine's state at `slot`, and
    `message` is the protocol message that accompanies it.
    """

    message: Message
    slot: Slot
    state: Any


class Host(Out):
    """The simulated machine on which one node runs.  It holds the node's disk and timers, and
    implements the interface `Out`, through which the node sends messages and sets timers.
    """

    __slots__ = (
        "ahead",
        "applied",
        "behind",
        "cluster",
        "durable",
        "has_early",
        "id",
        "incarnation",
        "installs",
        "law",
        "machine",
        "mark",
        "newest",
        "node",
        "offset",
        "options",
        "outputs",
        "parked",
        "pending",
        "rate",
        "reads",
        "receiving",
        "restore",
        "saving",
        "snapshots",
        "timers",
        "values",
        "waiting",
        "watched",
        "written",
    )

    def __init__(self, cluster: Cluster, id: NodeId, machine: SimulatedStateMachine) -> None:
        self.cluster, self.id, self.machine = cluster, id, machine
        self.options: Mapping[str, Any] = {}
        """Options of the protocol in which this host differs from the others."""
        self.node: Node | None = None
        """None while the process is down."""
        self.incarnation = 0
        self.outputs: Outputs = []
        self.has_early = False  # early deliveries or answers may be among the pending outputs
        self.timers: dict[Timer, Any] = {}

        # The disk: its durable state, and the writes handed to it in order, each with the outputs
        # that wait for it.
        self.durable: Values | None = None
        self.written: Values | None = None
        self.pending: list[tuple[Values, Outputs]] = []
        self.mark = 0  # the number of writes that have reached the disk
        self.snapshots: dict[Slot, Any] = {}
        self.saving: tuple[Slot, Any] | None = None  # the snapshot that is being written

        # The state machine, and the clients that wait for it.
        self.applied: Slot = 0
        self.ahead: dict[Slot, bytes] = {}  # values applied tentatively
        self.behind: Any = None  # the state before the tentative values
        self.newest: Slot = 0  # the newest snapshot that the node knows of
        self.receiving: Slot | None = None  # the slot of the snapshot being delivered
        self.installs = False  # whether the node installs that snapshot
        self.waiting: dict[bytes, Op] = {}
        self.reads: dict[int, Op] = {}
        self.parked: list[tuple[Slot, Op]] = []

        # The clock: its speed in 1,024ths of true time, and its reading at time 0.
        self.rate = 1024
        self.offset = 0

        # The last values of the attributes that invariants watch.
        self.watched: tuple[Any, ...] | None = None
        self.law: ImmutabilityCheck | None = None
        self.values: Any = None
        self.restore: StableCodec | None = None

    def boot(self, node: Node) -> None:
        """Start `node`, a newly created object, on this host.  Its stable state is restored from
        the host's disk, and the host's state machine from the stored snapshot.
        """
        check_node(node)
        if self.restore is None:
            kind: Any = type(node)
            self.restore = _codec(kind)
            self.values = tuple_of(node.stable)
        if self.durable is not None:
            self.restore.restore(node, self.durable)
        self.written = self.durable
        slot = getattr(node, "snapshot_slot", 0)
        assert slot == 0 or slot in self.snapshots, (
            f"n{self.id} restarts from a snapshot at {slot} that its disk does not hold"
        )
        # Snapshots that the state does not mention are leftovers of a crash.
        self.snapshots = {slot: self.snapshots[slot]} if slot else {}
        self.machine.load(self.snapshots.get(slot))
        self.applied = self.newest = slot
        self.ahead.clear()
        self.watched, self.law = None, None
        self.node = node
        self.incarnation += 1

    def clear(self) -> None:
        """Discard all volatile state, as a crash does."""
        self.node = None
        self.outputs = []
        self.pending = []
        self.saving = None
        self.timers.clear()
        self.waiting.clear()
        self.reads.clear()
        self.parked.clear()

    # The methods of `Out`.

    @property
    def now(self) -> Micros:
        return self.cluster.clock(self)

    def send(self, to: NodeId, message: Message) -> None:
        self.outputs.append((SEND, to, message))

    def broadcast(self, to: Iterable[NodeId], message: Message) -> None:
        append = self.outputs.append
        for node in to:
            append((SEND, node, message))

    def send_early(self, to: NodeId, message: Message) -> None:
        # Sent before the sync: a crash may lose the state of this step, but not this message.
        self.cluster.check_sendable(message)
        self.cluster.post(self.id, to, message)

    def send_snapshot(self, to: NodeId, message: Message) -> None:
        assert isinstance(self.node, Replica)
        slot = self.node.snapshot_slot
        assert slot in self.snapshots, f"n{self.id} sends a snapshot that its host never reported"
        self.outputs.append((SEND_SNAPSHOT, to, Received(message, slot, self.snapshots[slot])))

    def install(self, slot: Slot) -> None:
        assert slot == self.receiving, f"n{self.id} installs {slot}, but {self.receiving} came"
        self.installs = True
        self.newest = max(self.newest, slot)  # it may be sent on before the next sync
        self.outputs.append((INSTALL, slot, self.snapshots[slot]))

    def keep(self, slot: Slot) -> None:
        self.outputs.append((KEEP, slot, None))

    def set_timer(self, timer: Timer, after: tuple[int, int]) -> None:
        check_timer_range(after)
        self.cluster.arm(self, timer, after)

    def cancel_timer(self, timer: Timer) -> None:
        self.cluster.disarm(self, timer)

    def choose(self, options: Sequence[T]) -> T:
        check_options(options)
        return options[self.cluster.draw(self, options)]

    def deliver(self, slot: Slot, value: bytes) -> None:
        self.outputs.append((DELIVER, slot, value))

    def deliver_early(self, slot: Slot, value: bytes) -> None:
        self.outputs.append((DELIVER_EARLY, slot, value))
        self.has_early = True

    def execute_tentatively(self, slot: Slot, value: bytes, vote: bytes, needed: int) -> None:
        self.outputs.append((EXECUTE_TENTATIVELY, slot, (value, vote, needed)))

    def roll_back(self) -> None:
        self.outputs.append((ROLL_BACK, None, None))

    def answer(self, request: Request, result: object) -> None:
        self.outputs.append((ANSWER, request, result))

    def answer_early(self, request: Request, result: object) -> None:
        self.outputs.append((ANSWER_EARLY, request, result))
        self.has_early = True

    def refuse(self, request: Request, reason: str) -> None:
        self.outputs.append((REFUSE, request, reason))


@cache
def _codec(kind: type[Node]) -> StableCodec:
    """Return the codec for the stable state of a node class; cached, as nodes restart often."""
    return StableCodec(kind)
