"""Records the events of a simulated cluster as a trace, each with the event that caused it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from comitia.history.trace import TraceEvent, patch, plain
from comitia.kernel import Message, NodeId, Request, Slot, Timer, View
from comitia.kernel.node_attributes import attributes_of
from comitia.kernel.stable_state import Values
from comitia.sim.cluster import Cluster
from comitia.sim.host import Host, Received
from comitia.sim.log_invariants import Violation
from comitia.sim.replay.replayer import Replay
from comitia.sim.replay.tape import Input
from comitia.sim.workload import Op

SHOWN = ("role", "epoch", "leader", "last", "committed", "voters", "learners", "proposer", "state")
STEPS = ("recv", "timer", "request", "turn")
"""The kinds of events in which a running node takes a step."""
INITIAL_VIEW: dict[str, Any] = {"proposer": 0, "state": ""}
"""The values that a view is assumed to have before its first event."""


class TracingCluster(Cluster):
    """A mixin for any `Cluster`: it records the cluster's events as a trace, in the attribute
    `told`.
    """

    def __init__(self, *arguments: Any, view: Callable[[Any], View]) -> None:
        super().__init__(*arguments)
        self.view = view
        self.views: dict[NodeId, dict[str, Any]] = {}
        self.told: list[TraceEvent] = []
        self.step: int | None = None
        """The index of the event being handled, which is the cause of the events recorded
        meanwhile.
        """
        self.was: dict[str, Any] = {}
        """The attributes of the node before its latest step."""
        self.sent: dict[tuple[NodeId, NodeId], list[tuple[Any, int]]] = defaultdict(list)

    def record(self, kind: str, node: NodeId | None = None, **fields: Any) -> TraceEvent:
        """Append an event to the trace."""
        cause = fields.pop("cause", self.step)
        event = TraceEvent(len(self.told), self.time, kind, node, cause, **fields)
        self.told.append(event)
        return event

    def _begin(self, kind: str, host: Host, **fields: Any) -> dict[str, Any]:
        event = self.record(kind, host.id, **fields)
        self.step = event.i
        self.was = attributes_of(host.node) if host.node is not None else {}
        return self.was

    def _end(self, host: Host, before: dict[str, Any]) -> None:
        assert self.step is not None
        if host.node is not None:
            event = self.told[self.step]
            event.patch = patch(before, attributes_of(host.node)) or None
            was, now = self.views.get(host.id, INITIAL_VIEW), plain(self.view(host.node))
            shown = {name: now[name] for name in SHOWN if now[name] != was.get(name)}
            event.view = shown or None
            self.views[host.id] = now
        self.step = None

    def _sent_at(self, src: NodeId, to: NodeId, message: Any) -> int | None:
        found = (index for sent, index in reversed(self.sent[src, to]) if sent == message)
        return next(found, None)

    # Steps.

    def receive(self, host: Host, src: NodeId, message: Message) -> None:
        cause = self._sent_at(src, host.id, message)
        before = self._begin("recv", host, peer=src, what=plain(message), cause=cause)
        super().receive(host, src, message)
        self._end(host, before)

    def receive_snapshot(self, host: Host, src: NodeId, received: Received) -> None:
        cause = self._sent_at(src, host.id, received)
        before = self._begin(
            "recv",
            host,
            peer=src,
            what=plain(received.message),
            cause=cause,
            text=f"with a snapshot up to slot {received.slot}",
        )
        super().receive_snapshot(host, src, received)
        self._end(host, before)

    def fire(self, host: Host, timer: Timer) -> None:
        before = self._begin("timer", host, what=timer)
        super().fire(host, timer)
        self._end(host, before)

    def request(self, host: Host, request: Request) -> None:
        cause = self.step
        before = self._begin("request", host, what=plain(request), cause=cause)
        super().request(host, request)
        self._end(host, before)

    def start(self, host: Host) -> None:
        text = "restarts" if host.incarnation else ""
        self.step = self.record("start", host.id, text=text).i
        super().start(host)
        assert host.node is not None
        self._end(host, {})

    def crash(self, host: Host, survive: int) -> None:
        lost = len(host.pending) - survive
        text = f"{lost} writes were not on disk yet" if lost else ""
        self.record("crash", host.id, text=text)
        self.views.pop(host.id, None)
        super().crash(host, survive)

    def upgrade(self, host: Host, options: Mapping[str, Any]) -> None:
        said = ", ".join(f"{name}={value}" for name, value in options.items())
        self.record("note", host.id, text=f"another version is installed {said}".rstrip())
        super().upgrade(host, options)

    def forget(self, host: Host) -> None:
        self.record("note", host.id, text="the disk is lost")
        super().forget(host)

    def replace_disk(
        self, host: Host, values: Values | None, snapshots: Mapping[Slot, Any], mark: int
    ) -> None:
        disk = "an empty disk" if values is None else "an older copy of its disk"
        self.record("note", host.id, text=f"it gets {disk}")
        super().replace_disk(host, values, snapshots, mark)

    def let_in(self, host: Host, peer: NodeId) -> None:
        self.record("note", host.id, text=f"n{peer} listens to it")
        super().let_in(host, peer)

    def sync(self, host: Host, count: int) -> None:
        if self.step is None:
            self.step = self.record("sync", host.id).i
            super().sync(host, count)
            self.step = None
        else:
            super().sync(host, count)

    def turn_over(self, host: Host) -> None:
        before = self._begin("turn", host)
        super().turn_over(host)
        self._end(host, before)

    def saved(self, host: Host) -> None:
        assert host.saving is not None
        self.step = self.record("snapshot", host.id, what=host.saving[0]).i
        super().saved(host)
        self.step = None

    # The effects of steps.

    def post(self, src: NodeId, to: NodeId, message: Any) -> None:
        event = self.record("send", src, peer=to, what=_kind(message))
        self.sent[src, to].append((message, event.i))
        super().post(src, to, message)

    def draw(self, host: Host, options: Sequence[Any]) -> int:
        index = super().draw(host, options)
        self.record(
            "choose", host.id, what=plain(options[index]), text=f"of {len(options)} options"
        )
        return index

    def deliver(self, host: Host, slot: Slot, value: bytes) -> None:
        self.record("deliver", host.id, what={"slot": slot, "value": plain(value)})
        super().deliver(host, slot, value)

    def answered(self, host: Host, request: Request, result: Any) -> None:
        self.record("answer", host.id, what=plain(request), text=repr(plain(result)))
        super().answered(host, request, result)

    def refused(self, host: Host, request: Request, reason: str) -> None:
        self.record("refuse", host.id, what=plain(request), text=reason)
        super().refused(host, request, reason)

    def installed(self, host: Host, slot: Slot, state: Any) -> None:
        self.record("install", host.id, what=slot)
        super().installed(host, slot, state)

    # Clients and faults.

    def invoke(self, op: Op) -> None:
        self.record("invoke", what=_op_fields(op), text=f"client {op.client}")
        super().invoke(op)

    def complete(self, host: Host, op: Op, place: Slot, result: Any) -> None:
        waiting = self.log_checker.open.get(op.client)
        if waiting is not None and waiting[0] is op:
            self.record(
                "ok",
                host.id,
                what={**_op_fields(op), "result": plain(result)},
                text=f"client {op.client}",
            )
        super().complete(host, op, place, result)

    def end(self, op: Op, happened: str) -> None:
        self.record(happened, what=_op_fields(op), text=f"client {op.client}")
        super().end(op, happened)

    def note(self, kind: str, host: NodeId, text: str) -> None:
        self.record(kind, host or None, text=text)


class TracedReplay(TracingCluster, Replay):
    """A `Replay` that also records a trace of its events, including any violation that ends it."""

    def play(self, tape: Sequence[Input]) -> Violation | None:
        violation = super().play(tape)
        if violation is not None:
            step = None if self.step is None else self.told[self.step]
            event = self.record("violation", self.input.host or None, text=str(violation))
            # The violation has interrupted a step, whose changes are what a reader wants to see.
            # After an exception of the node itself, its view could raise another.
            if step and step.node and step.kind in STEPS and violation.promise != "NoError":
                self.step, host = event.i, self.hosts[step.node]
                event.node = step.node
                self._end(host, self.was)
        return violation


def _kind(message: Any) -> str:
    return type(message.message if isinstance(message, Received) else message).__name__


def _op_fields(op: Op) -> dict[str, Any]:
    fields = {"f": op.f, "key": op.key}
    return fields if op.value is None else {**fields, "value": plain(op.value)}
