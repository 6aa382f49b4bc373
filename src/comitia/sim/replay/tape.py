"""Records a simulation as a *tape*: the list of its inputs, which `Replay` can run again.

Each input holds everything that is needed to repeat it, including its time and its random choices,
so any sublist is itself a run.  Shrinking relies on this.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from comitia.kernel import Message, NodeId, Request, Slot, Timer
from comitia.kernel.stable_state import Values
from comitia.sim.host import Host, Received
from comitia.sim.simulation import Simulation
from comitia.sim.workload import Op


class Input(NamedTuple):
    """One recorded input of a cluster, such as a delivered message, a timer or a crash."""

    name: str
    """The name of the method of `Cluster` that handles the input."""
    host: NodeId
    """The host that gets the input; 0 for events of clients and of the whole cluster."""
    arguments: tuple[Any, ...]
    """The arguments of the method.  For `sync` and `crash`, the number of latest writes that are
    *not* on disk afterwards: this stays true when earlier writes are left out.
    """
    time: int
    clock: int
    """The time on the host's own clock."""
    held: bool = False
    """Whether the turn stayed open for more input after this step."""
    instant: bool = False
    """Whether the writes of the step were durable at once."""
    chosen: tuple[int, ...] = ()
    """The random choices of the step, each as the index of its option."""


class Recording(Simulation):
    """A simulation that records each of its inputs in `tape`."""

    def __init__(self, *arguments: Any) -> None:
        self.tape: list[Input] = []
        self.depth = 0
        self._handled = 0  # the index in `tape` of the input being handled
        super().__init__(*arguments)

    def _note(self, name: str, host: Host, *arguments: Any) -> None:
        """Append an input of `host` to the recording.  An input that arises while another is being
        handled is not recorded, because replaying the outer one causes it again.
        """
        if self.depth == 0:
            self._handled = len(self.tape)
            self.tape.append(Input(name, host.id, arguments, self.time, host.now))
        self.depth += 1

    def _over(self) -> None:
        self.depth -= 1

    def receive(self, host: Host, src: NodeId, message: Message) -> None:
        self._note("receive", host, src, message)
        super().receive(host, src, message)
        self._over()

    def receive_snapshot(self, host: Host, src: NodeId, received: Received) -> None:
        self._note("receive_snapshot", host, src, received)
        super().receive_snapshot(host, src, received)
        self._over()

    def fire(self, host: Host, timer: Timer) -> None:
        self._note("fire", host, timer)
        super().fire(host, timer)
        self._over()

    def request(self, host: Host, request: Request) -> None:
        self._note("request", host, request)
        super().request(host, request)
        self._over()

    def attempt(self, op: Op, host: Host) -> None:
        self._note("attempt", host, op)
        super().attempt(op, host)
        self._over()

    def save(self, host: Host) -> None:
        self._note("save", host)
        super().save(host)
        self._over()

    def saved(self, host: Host) -> None:
        self._note("saved", host)
        super().saved(host)
        self._over()

    def crash(self, host: Host, survive: int) -> None:
        self._note("crash", host, len(host.pending) - survive)
        super().crash(host, survive)
        self._over()

    def start(self, host: Host) -> None:
        self._note("start", host)
        super().start(host)
        self._over()

    def upgrade(self, host: Host, options: Mapping[str, Any]) -> None:
        self._note("upgrade", host, options)
        super().upgrade(host, options)
        self._over()

    def forget(self, host: Host) -> None:
        self._note("forget", host)
        super().forget(host)
        self._over()

    def replace_disk(
        self, host: Host, values: Values | None, snapshots: Mapping[Slot, Any], mark: int
    ) -> None:
        self._note("replace_disk", host, values, snapshots, mark)
        super().replace_disk(host, values, snapshots, mark)
        self._over()

    def let_in(self, host: Host, peer: NodeId) -> None:
        self._note("let_in", host, peer)
        super().let_in(host, peer)
        self._over()

    def sync(self, host: Host, count: int) -> None:
        if self.depth:
            self.tape[-1] = self.tape[-1]._replace(instant=True)
        self._note("sync", host, len(host.pending) - count)
        super().sync(host, count)
        self._over()

    def turn_over(self, host: Host) -> None:
        self._note("turn_over", host)
        super().turn_over(host)
        self._over()

    def hold_turn(self, host: Host) -> None:
        self.tape[-1] = self.tape[-1]._replace(held=True)
        super().hold_turn(host)

    def draw(self, host: Host, options: Sequence[Any]) -> int:
        index, input = super().draw(host, options), self.tape[self._handled]
        self.tape[self._handled] = input._replace(chosen=(*input.chosen, index))
        return index

    def invoke(self, op: Op) -> None:
        self.tape.append(Input("invoke", 0, (op,), self.time, 0))
        super().invoke(op)

    def end(self, op: Op, happened: str) -> None:
        self.tape.append(Input("end", 0, (op, happened), self.time, 0))
        super().end(op, happened)

    def note(self, kind: str, host: NodeId, text: str) -> None:
        self.tape.append(Input("note", host, (kind, text), self.time, 0))
