"""Replays all or some of the recorded inputs of a run (its *tape*), without randomness.

An input that is no longer possible, such as a message that no node has sent or a timer that is not
set, is skipped.  If a message differs from the recorded one, because an earlier input was removed,
the most similar message in flight is delivered instead.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from comitia.kernel import Invariant, Micros, NodeId, Propose, Request, Slot, Timer
from comitia.kernel.error_origin import USER_ERRORS
from comitia.kernel.stable_state import Values
from comitia.sim.cluster import Cluster, Make
from comitia.sim.host import Host, Received
from comitia.sim.log_invariants import Violation
from comitia.sim.replay.tape import Input
from comitia.sim.workload import Op, Workload


class Replay(Cluster):
    """A cluster that takes its events from a list of recorded inputs."""

    def __init__(
        self,
        ids: Sequence[NodeId],
        make: Make,
        invariants: Sequence[Invariant],
        workload: Workload,
        liars: frozenset[NodeId] = frozenset(),
    ) -> None:
        """Create a cluster for replaying recorded inputs.  `liars` are the IDs of the Byzantine
        nodes: their recorded messages are delivered even if these nodes do not send them during the
        replay.
        """
        super().__init__(ids, make, invariants, workload, False, liars)
        self.in_flight: dict[tuple[NodeId, NodeId], list[Any]] = defaultdict(list)
        self.arrived: dict[tuple[NodeId, NodeId], list[Any]] = defaultdict(list)
        self.input = Input("note", 0, ("note", ""), 0, 0)
        self.drawn = 0
        """The number of random choices that the step of `input` has made."""
        self.shown: dict[NodeId, Micros] = {}
        """How far the clock of each host was ahead of true time at its latest event."""
        self.applied: list[Input] = []
        """The inputs that were possible, up to the violation if there is one."""
        self.admitted: set[tuple[NodeId, NodeId]] = set()
        """The pairs (host with a replaced disk, peer that has admitted it)."""

    def play(self, tape: Sequence[Input]) -> Violation | None:
        """Replay the inputs in `tape`; return the first violation, if any."""
        for self.input in tape:
            self.time, self.drawn = self.input.time, 0
            self.shown[self.input.host] = self.input.clock - self.time
            try:
                sensible = self._apply(self.input)
            # As in `simulate`, any exception from a node is a failure of the run.
            except USER_ERRORS as error:
                self.applied.append(self.input)
                return self.name(error)
            if sensible:
                self.applied.append(self.input)
        try:
            self.log_checker.judge()
        except Violation as violation:
            return violation
        return None

    def _apply(self, input: Input) -> bool:
        name, arguments = input.name, input.arguments
        if input.host == 0 or name == "note":
            return self._apply_outside(name, input)
        host = self.hosts[input.host]
        if name in ("start", "forget", "upgrade", "replace_disk"):
            if host.node is not None:
                return False
            getattr(self, name)(host, *arguments)
            return True
        if host.node is None:
            return False
        match name:
            case "receive" | "receive_snapshot":
                src, wanted = arguments
                message = self._take(src, host.id, wanted)
                if message is None:
                    return False
                getattr(self, name)(host, src, message)
            case "fire" if arguments[0] not in host.timers:
                return False
            case "attempt":
                op: Op = arguments[0]
                waiting = self.log_checker.open.get(op.client)
                if waiting is None or waiting[0] is not op:
                    return False
                self.attempt(op, host)
            case "request" if not self._was_asked(arguments[0]):
                return False
            case "saved" if host.saving is None:
                return False
            case "sync" | "crash":
                count = max(0, len(host.pending) - arguments[0])
                if name == "sync" and count == 0:
                    return False
                getattr(self, name)(host, count)
            case _:
                getattr(self, name)(host, *arguments)
        return True

    def _was_asked(self, request: Request) -> bool:
        return not isinstance(request, Propose) or request.value in self.log_checker.asked

    def _apply_outside(self, name: str, input: Input) -> bool:
        if name == "note":
            self.note(input.arguments[0], input.host, input.arguments[1])
            return True
        op = input.arguments[0]
        waiting = self.log_checker.open.get(op.client)
        if name == "end":
            if waiting is None or waiting[0] is not op:
                return False
            self.end(*input.arguments)
            return True
        if waiting is not None:
            self.end(waiting[0], "info")  # its answer was shrunk away
        self.invoke(op)
        return True

    def _take(self, src: NodeId, to: NodeId, wanted: Any) -> Any:
        """Return the message to deliver in place of the recorded message `wanted`.

        That is `wanted` itself if it is in flight, was delivered before or has a Byzantine sender.
        Otherwise it is the most similar message of its kind in flight, or None if there is none.
        """
        waiting = self.in_flight[src, to]
        if wanted in waiting:
            waiting.remove(wanted)
            self.arrived[src, to].append(wanted)
            return wanted
        if src in self.liars or wanted in self.arrived[src, to]:
            return wanted
        kind = _kind(wanted)
        alike = [message for message in waiting if _kind(message) is kind]
        if not alike:
            return None
        message = max(reversed(alike), key=partial(_likeness, wanted))  # ties go to the latest
        waiting.remove(message)
        self.arrived[src, to].append(message)
        return message

    # The methods that `Cluster` requires.

    def replace_disk(
        self, host: Host, values: Values | None, snapshots: Mapping[Slot, Any], mark: int
    ) -> None:
        super().replace_disk(host, values, snapshots, mark)
        for src in self.hosts:
            self.in_flight[src, host.id].clear()
            self.arrived[src, host.id].clear()

    def let_in(self, host: Host, peer: NodeId) -> None:
        self.admitted.add((host.id, peer))

    def post(self, src: NodeId, to: NodeId, message: Any) -> None:
        if src in self.disk_replaced and src != to and (src, to) not in self.admitted:
            return
        if src not in self.liars:
            self.in_flight[src, to].append(message)

    def forward(self, src: NodeId, to: NodeId, op: Op) -> None:
        """Do not forward the client operation `op`.  In a replay, its arrival at host `to` is
        replayed from the recording instead.
        """

    def arm(self, host: Host, timer: Timer, after: tuple[int, int]) -> None:
        host.timers[timer] = after

    def draw(self, host: Host, options: Sequence[Any]) -> int:
        """Repeat a node's random choice among `options`: return the index that was recorded for it.
        Return 0 if the replay has diverged, so that no index was recorded or it is out of range.
        """
        chosen = self.input.chosen[self.drawn :]
        self.drawn += 1
        return chosen[0] if chosen and chosen[0] < len(options) else 0

    def wrote(self, host: Host) -> None:
        if self.input.instant:
            self.sync(host, len(host.pending))

    def finish(self, host: Host) -> None:
        if self.input.held:
            self.hold_turn(host)
        else:
            self.end_turn(host)

    def clock(self, host: Host) -> Micros:
        return self.input.clock if self.input.host == host.id else self.time


def _kind(message: Any) -> type:
    return type(message.message) if isinstance(message, Received) else type(message)


def _likeness(wanted: Any, message: Any) -> int:
    """Return the number of fields in which two messages of one kind are equal."""
    return sum(
        getattr(wanted, name) == getattr(message, name) for name in type(wanted).__struct_fields__
    )
