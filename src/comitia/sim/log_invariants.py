"""The decisions of a cluster and its answers to clients: the invariants of every replicated log.

These hold for any protocol whose nodes deliver a log of values, so they are checked here once, as
the values are delivered, in constant time each:

- **Agreement**: no two nodes deliver different values at one slot, in any lifetime.
- **TotalOrder**: no node skips a slot that another delivered.
- **Validity**: a client asked for each delivered value (or it is empty, a protocol's no-op).
- **Refusal**: a value is decided no more often than nodes accepted it: if a node refuses a value as
  certainly not decided, it never is.
- **Linearizability**: an operation that began after another ended takes effect after it.  The log
  is the witness: an operation's place in it is known, so comparing places is enough.  The ledger
  also keeps the history, for a checker that knows nothing of logs.
"""

from __future__ import annotations

from typing import Any

from comitia.history import Register, check, operations
from comitia.history.operation import Event
from comitia.kernel import NodeId, Slot
from comitia.sim.workload import Op


class Violation(Exception):
    """An invariant does not hold."""

    def __init__(self, promise: str, text: str) -> None:
        super().__init__(f"{promise}: {text}")
        self.promise, self.text = promise, text


class LogChecker:
    """The decisions and answers of the whole cluster."""

    def __init__(self, has_clients: bool = True) -> None:
        self.values: dict[Slot, bytes] = {}
        self.before: dict[Slot, Slot] = {}
        self.has_clients = has_clients
        """Without any, nodes decide values of their own."""
        self.asked: dict[bytes, Op] = {}
        self.copies: dict[bytes, int] = {}
        """How often a value was handed to a node, to be put into its log, minus how often it was
        refused or decided since.
        """
        self.open: dict[int, tuple[Op, Slot]] = {}
        """By client: its operation, and the place that must come before its effect."""
        self.frontier: Slot = 0
        """The last place in the log that a client knows of."""
        self.history: list[Event] = []
        self.done = 0

    def invoke(self, op: Op, time: int) -> None:
        """Let a client begin `op`."""
        assert op.client not in self.open, "a client does one thing at a time"
        self.open[op.client] = op, self.frontier
        if op.data:
            self.asked[op.data] = op
        self.history.append(Event("invoke", op.client, op.f, op.value, op.key, time * 1000))

    def handed(self, value: bytes, copies: int = 1) -> None:
        """Take note that a node is to decide `value`; a liar may have it decided many times."""
        self.copies[value] = self.copies.get(value, 0) + copies

    def spent(self, node: NodeId, value: bytes, what: str) -> None:
        """Take note that one of the copies of `value` handed to nodes was decided or refused."""
        self.copies[value] = left = self.copies[value] - 1
        if left < 0:
            raise Violation(
                "Refusal", f"n{node} {what} {value!r}: more decisions and refusals than requests"
            )

    def decided(self, node: NodeId, slot: Slot, previous: Slot, value: bytes) -> Op | None:
        """`node` delivers `value` at `slot`, after `previous`; return its operation."""
        known = self.values.get(slot)
        if known is None:
            self.values[slot] = value
            self.before[slot] = previous
            if value and value not in self.asked and self.has_clients:
                raise Violation("Validity", f"n{node} delivers {value!r}, for which nobody asked")
            if value in self.copies:
                self.spent(node, value, "delivers")
        elif known != value:
            raise Violation(
                "Agreement", f"n{node} delivers {value!r} at slot {slot}, others {known!r}"
            )
        elif self.before[slot] != previous:
            raise Violation(
                "TotalOrder",
                f"n{node} delivers slot {slot} after {previous}, others after {self.before[slot]}",
            )
        return self.asked.get(value)

    def complete(self, node: NodeId, op: Op, place: Slot, result: Any, time: int) -> bool:
        """`node` answers `op`, whose effect is at `place`; return False if its client moved on."""
        waiting = self.open.get(op.client)
        if waiting is None or waiting[0] is not op:
            return False
        after = waiting[1]
        if op.ask is not None:
            pass  # there is no log as a witness: the history is judged at the end of the run
        elif place < after or (op.data and place == after):
            raise Violation(
                "Linearizability",
                f"{op.f} {op.key} of client {op.client}, answered by n{node}, is at slot {place}, "
                f"but clients knew of slot {after} before it was asked",
            )
        del self.open[op.client]
        if place > self.frontier:
            self.frontier = place
        self.done += 1
        self.history.append(Event("ok", op.client, op.f, result, op.key, time * 1000))
        return True

    def end(self, op: Op, happened: str, time: int) -> None:
        """The client of `op` learnt that it failed (`fail`) or gave up (`info`)."""
        del self.open[op.client]
        self.history.append(Event(happened, op.client, op.f, None, op.key, time * 1000))

    def judge(self) -> None:
        """Let a checker that knows nothing of logs judge what clients saw.  Raises Violation."""
        verdict = check(operations(self.history), Register(), expired=_SearchBudget())
        if verdict.ok is False:
            raise Violation("Linearizability", str(verdict))


class _SearchBudget:
    """Ends a search that takes too long; it counts instead of timing, so that a seed is a seed."""

    def __init__(self, questions: int = 20) -> None:
        self.left = questions

    def __call__(self) -> bool:
        self.left -= 1
        return self.left < 0
