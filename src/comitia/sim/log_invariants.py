"""Checks the invariants that every replicated log must satisfy, in a simulation.

They hold for any protocol whose nodes deliver a log of values, so they are checked here once, in
constant time per delivered value:

- **Agreement**: no two nodes deliver different values at one slot, even across restarts.
- **TotalOrder**: no node skips a slot that another has delivered.
- **Validity**: a client has asked for each delivered value (or it is empty, a protocol's no-op).
- **Refusal**: a value is decided no more often than nodes have accepted it; a proposal that a node
  refuses is never decided.
- **Linearizability**: an operation that began after another ended takes effect after it.  The slot
  of each operation is known, so it suffices to compare slots.  The history is also kept, for an
  independent checker that knows nothing of logs.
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
    """Records the decisions and client operations of a cluster, and checks them as they occur."""

    def __init__(self, has_clients: bool = True) -> None:
        self.values: dict[Slot, bytes] = {}
        self.before: dict[Slot, Slot] = {}
        self.has_clients = has_clients
        """If False, nodes decide values of their own, and Validity is not checked."""
        self.asked: dict[bytes, Op] = {}
        self.copies: dict[bytes, int] = {}
        """By value: how often it was proposed to a node, minus its refusals and decisions."""
        self.open: dict[int, tuple[Op, Slot]] = {}
        """By client: its operation in flight, and the `frontier` at the time of its invocation."""
        self.frontier: Slot = 0
        """The highest slot that any completed operation has observed."""
        self.history: list[Event] = []
        self.done = 0

    def invoke(self, op: Op, time: int) -> None:
        """Record that a client invokes `op`."""
        assert op.client not in self.open, "a client does one thing at a time"
        self.open[op.client] = op, self.frontier
        if op.data:
            self.asked[op.data] = op
        self.history.append(Event("invoke", op.client, op.f, op.value, op.key, time * 1000))

    def handed(self, value: bytes, copies: int = 1) -> None:
        """Record that `value` was proposed to a node, so that it may appear in the log up to
        `copies` more times.  `copies` is large for a Byzantine node, which may propose the value
        repeatedly.
        """
        self.copies[value] = self.copies.get(value, 0) + copies

    def spent(self, node: NodeId, value: bytes, what: str) -> None:
        """Record that `node` has decided or refused one proposal of `value`; `what` says which, for
        the error message.

        Raises Violation if the value has now been decided or refused more often than it was
        proposed.
        """
        self.copies[value] = left = self.copies[value] - 1
        if left < 0:
            raise Violation(
                "Refusal", f"n{node} {what} {value!r}: more decisions and refusals than requests"
            )

    def decided(self, node: NodeId, slot: Slot, previous: Slot, value: bytes) -> Op | None:
        """Record that `node` delivers `value` at `slot`, directly after the slot `previous`.

        Returns the client operation that proposed the value, if any.  Raises Violation if the
        delivery breaks an invariant of the log.
        """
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
        """Record that `op` took effect at slot `place`; raise Violation if that is not
        linearizable.

        Returns False, and records nothing, if `op` has already completed, failed or timed out.
        """
        waiting = self.open.get(op.client)
        if waiting is None or waiting[0] is not op:
            return False
        after = waiting[1]
        if op.ask is not None:
            pass  # without a log, `judge` checks the history at the end of the run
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
        """Record that the client operation `op` has ended without a result.  `happened` is "fail"
        if it definitely had no effect, and "info" if it timed out with an unknown outcome.
        """
        del self.open[op.client]
        self.history.append(Event(happened, op.client, op.f, None, op.key, time * 1000))

    def judge(self) -> None:
        """Check the clients' history with the linearizability checker.  Raises Violation."""
        verdict = check(operations(self.history), Register(), expired=_SearchBudget())
        if verdict.ok is False:
            raise Violation("Linearizability", str(verdict))


class _SearchBudget:
    """A substitute for a timeout of the linearizability checker.  It expires after a fixed number
    of calls instead of a fixed time, which keeps the simulation deterministic.
    """

    def __init__(self, questions: int = 20) -> None:
        self.left = questions

    def __call__(self) -> bool:
        self.left -= 1
        return self.left < 0
