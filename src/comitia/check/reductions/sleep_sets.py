"""Partial order reduction: two independent steps lead to the same state in both orders.

Sleep sets (Godefroid, "Partial-Order Methods for the Verification of Concurrent Systems", 1996,
chapter 5) leave out the second order.  An action that was tried before in a state *sleeps* in the
successors by independent actions, until an action that depends on it has happened.  Every state is
still seen, at its depth; the search saves the steps between them.

Two steps are independent when different nodes make them, at most one of them gives invariants any
information (so attributes left out of `watch` must not matter to an invariant, which is its
meaning), at most one spends a crash, and neither sends the very message that the other takes: a
copy of a message still in flight merges with it.  On a FIFO network, where a crash loses the
messages on their way, neither sends to a node that the other crashes.  Then each leaves the other
possible, with the same outcome.

When the search meets a state again, fewer actions may sleep there than before; it then tries those
that are awake.

Keeping the sets costs more than a step does where local steps are remembered: a third of the steps
takes twice the time.  It pays where steps are expensive; `breadth_first` is the default.
"""

from __future__ import annotations

from typing import NamedTuple

from comitia.check.nodes.node_table import Move
from comitia.check.nodes.world import World
from comitia.check.report import Limits, OnProgress, Report
from comitia.check.search.algorithm import POLL_EVERY
from comitia.check.search.breadth_first import BreadthFirst
from comitia.check.state_encoding import Interner
from comitia.check.state_space import State, Violation

SleepSet = frozenset[int]


class ActionFootprint(NamedTuple):
    """The facts that decide whether two steps are independent."""

    node: int
    event: object
    visible: bool
    spends_fault: bool
    """Whether the action spends a crash."""
    takes: int
    """The envelope that the action takes away, -1 for none."""
    sends: frozenset[tuple[int, int]]
    """(node, envelope)."""


class SleepSets(BreadthFirst):
    """Breadth-first search without the second order of independent steps."""

    space: World

    def __init__(
        self, world: World, limits: Limits | None = None, on_progress: OnProgress | None = None
    ) -> None:
        """Raises ValueError for a world that uses symmetry: sleeping nodes would be exchanged."""
        if world.symmetric:
            raise ValueError("sleep sets and symmetry do not go together; make it symmetric=False")
        super().__init__(world, limits, on_progress)
        self._actions: Interner[ActionFootprint] = Interner()
        self._apart: dict[tuple[int, int], bool] = {}

    def one_pass(self) -> Report:
        self._asleep: dict[State, SleepSet] = {}
        # The actions to try in the states of the next level; None: all that are awake.
        self._next: dict[State, SleepSet | None] = {}
        self.parents = {}
        try:
            for state in self.enter(self.space.initial(), None):
                self._asleep[state], self._next[state] = frozenset(), None
            levels = 0
            while self._next and not self.cut:
                levels += 1
                if None in self._next.values():  # not only states that are tried again
                    self.depth = levels
                if self.limits.depth is not None and levels >= self.limits.depth:
                    self.cut = f"depth {self.limits.depth}"
                    break
                level, self._next = self._next, {}
                for index, (state, awake) in enumerate(level.items()):
                    if index % POLL_EVERY == 0 and self.look(len(level) - index):
                        break
                    self.here = state
                    self._try(state, awake)
        except Violation as violation:
            return self.broken(self.path(self.here) if self.parents else [], violation)
        return self.verdict()

    def _try(self, state: State, awake: SleepSet | None) -> None:
        asleep = skipped = self._asleep[state]  # one action may have several steps: a lost copy
        steps = self.space.steps(state)
        if all(move.event.kind in ("crash", "stop") for _, move, _ in steps):
            self.space.expand(state)  # notes that a run may end here
        for number, (index, move, after) in enumerate(steps):
            action = self._action(index, move)
            if action in skipped or (awake is not None and action not in awake):
                continue
            if after is None:
                self.space.expand(state)  # raises a violation
                raise AssertionError(f"step {number} breaks nothing after all")
            self.generated += 1
            self._meet(after, state, frozenset(b for b in asleep if self._independent(action, b)))
            asleep |= {action}

    def _meet(self, state: State, parent: State, asleep: SleepSet) -> None:
        known = self._asleep.get(state)
        if known is None:
            self.parents[state] = parent
            self._asleep[state], self._next[state] = asleep, None
            if self.unseen:
                self.see(state)
        elif woken := known - asleep:
            self._asleep[state] = known & asleep
            before = self._next.get(state, frozenset())
            # A state whose actions are all still to be tried will find its smaller sleep set.
            self._next[state] = None if before is None else before | woken

    def _action(self, index: int, move: Move) -> int:
        kind, what, *_ = move.event
        inner = what if kind == "crash" and what is not None else move.event
        takes = inner.what if inner.kind in ("deliver", "lose") else -1
        sends = frozenset(
            (other, envelope)
            for other, bundle in move.sends
            for envelope in self.space.brings(bundle)
        )
        # A stop wakes no invariant, but they see one node fewer after it.
        visible, spends_fault = (
            move.observation is not None or kind == "stop",
            kind in ("crash", "stop"),
        )
        return self._actions.number(
            ActionFootprint(index, move.event, visible, spends_fault, takes, sends)
        )

    def _independent(self, one: int, other: int) -> bool:
        key = (one, other)
        found = self._apart.get(key)
        if found is None:
            a, b = self._actions.values[one], self._actions.values[other]
            found = self._apart[key] = not (
                a.node == b.node
                or (a.visible and b.visible)
                or (a.spends_fault and b.spends_fault)
                or (b.node, b.takes) in a.sends
                or (a.node, a.takes) in b.sends
                or (self.space.inbox.ordered and (_loses(a, b) or _loses(b, a)))
            )
        return found


def _loses(crash: ActionFootprint, other: ActionFootprint) -> bool:
    """Return whether `crash` ends a node to which `other` sends."""
    return crash.spends_fault and any(to == crash.node for to, _ in other.sends)


def with_sleep_sets(
    world: World, limits: Limits | None = None, on_progress: OnProgress | None = None
) -> Report:
    """Explore `world` breadth first, with fewer steps between the same states."""
    return SleepSets(world, limits, on_progress).run()
