"""Prunes the search in `sweep.py`: drops partial linearizations that another one dominates.

A *configuration* is a partial linearization of a register's history, and to *place* an operation is
to append it there.  A *completion* is an order of the remaining operations.  A configuration is
dominated if another one that is kept can imitate each of its completions.

A change (a write or a compare-and-set) is *spare* if no operation can find its value any more:
those that must find it are placed already, or will be called only after the value has certainly
been overwritten.  A completion can leave out a spare change and keep the previous value, since only
a blind (unconditional) write or nothing can follow it.  (Blind writes that the completion hides
before it, or in it, are then placed openly instead.) So having placed a spare change is as good as
not having placed it.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from comitia.history.event_ranks import NEVER
from comitia.history.registers.lookahead import Lookahead
from comitia.history.registers.open_operations import OpenOperations
from comitia.history.registers.order_reconstruction import Trail

UNSEEN = object()
"""Represents every value that no operation will find before it is overwritten."""

Configuration = tuple[Any, int, int, int, Trail]
"""One way to linearize the operations so far: (register's value, mask of open operations placed,
mask of pending operations used, mask of open writes that are free, trail).  See `sweep`.
"""

Change = tuple[int, int]
"""A mask of open changes, and a mask of the operations that must see their value.

The changes are spare once those operations are placed.
"""


@dataclass(frozen=True, slots=True)
class SpareChanges:
    """The writes and compare-and-sets in flight whose values no later call can observe."""

    now: int
    opened: OpenOperations
    future: Lookahead
    writes: list[Change]
    changes: list[Change]
    """Open blind writes and compare-and-sets."""

    @classmethod
    def at(cls, now: int, opened: OpenOperations, future: Lookahead) -> SpareChanges:
        """Find the changes in flight at `now` whose values no later call can observe."""
        writes, changes = [], []
        for value, makers in opened.makers.items():
            if value in opened.late_swaps:
                continue
            need = future.next_need(value, now)
            quiet = 0
            for end, bit in opened.deadlines:
                if bit & makers and (need == NEVER or future.must_change(value, end) <= need):
                    quiet |= bit
            if quiet:
                waiting = opened.reads.get(value, 0)
                for _, bit, _ in opened.swaps.get(value, ()):
                    waiting |= bit
                changes.append((quiet, waiting))
                if quiet & opened.blind:
                    writes.append((quiet & opened.blind, waiting))
        return cls(now, opened, future, writes, changes)

    def unseen(self, value: Any, done: int, settled: int) -> bool:
        """Will the register's current `value` be overwritten before any operation observes it?"""
        opened, future = self.opened, self.future
        if value in opened.late_swaps:
            return False
        if any(not bit & done for _, bit, _ in opened.swaps.get(value, ())):
            return False
        need = future.next_need(value, self.now)
        if need == NEVER or future.must_change(value, self.now) <= need:
            return True
        # The first to return of the operations neither placed nor free must change the value.
        first = next((end for end, bit in opened.deadlines if not bit & settled), NEVER)
        return first <= need


def canonicalize(found: list[Configuration], spare: SpareChanges) -> list[Configuration]:
    """Erase the differences between configurations that no later operation can observe."""
    simpler: list[Configuration] = []
    for value, done, used, free, trail in found:
        settled = done | free
        for writes, waiting in spare.writes:
            if not waiting & ~done:
                done |= writes & settled
        if value is not UNSEEN and spare.unseen(value, done, settled):
            value = UNSEEN
        simpler.append((value, done, used, free & ~done, trail))
    return simpler


def undominated(
    found: list[Configuration], opened: OpenOperations, changes: list[Change]
) -> list[Configuration]:
    """Return the configurations (partial linearizations) in `found` that no other one dominates.

    A configuration can be dominated only by one with the same register value, unless its value is
    UNSEEN.
    """
    distinct = {c[:4]: c for c in found}
    groups: dict[Any, list[Configuration]] = {}
    for c in distinct.values():
        groups.setdefault(c[0], []).append(c)
    unseen = groups.pop(UNSEEN, [])
    kept: list[Configuration] = []
    order = _DominanceOrder(opened, changes)
    for group in groups.values():
        kept.extend(order.maximal(group, []) if len(group) > 1 else group)
    kept.extend(order.maximal(unseen, kept))
    return kept


class _DominanceOrder:
    """Decides whether one configuration (partial linearization) makes another one redundant.

    A dominates B if all of this holds, in the terms of `sweep.py`: A has placed all reads and
    compare-and-sets that B has placed.  Each blind write that is placed or free in B is placed or
    free in A.  A has used only pending operations that B has used.  Any change that only A has
    placed is spare.
    """

    def __init__(self, opened: OpenOperations, changes: list[Change]) -> None:
        self._changes = changes
        self._writes, self._swaps = opened.blind, opened.swap_mask()
        self._all_changes = self._writes | self._swaps

    def maximal(
        self, group: list[Configuration], others: list[Configuration]
    ) -> list[Configuration]:
        """Return the configurations in `group` that none in `group` or in `others` dominates."""
        changing = self._all_changes
        # Fewest pending operations used, most reads placed first: those tend to dominate.
        group.sort(key=lambda c: (c[2].bit_count(), -(c[1] & ~changing).bit_count()))
        kept: list[Configuration] = []
        better = [self._seen_from(k) for k in others]
        for c in group:
            done, used = c[1], c[2]
            must = done & ~self._writes
            settled = done & self._writes | c[3]
            undone = ~done
            for k_done, k_costly, k_settled, k_used in better:
                if (
                    not k_costly & undone
                    and not must & ~k_done
                    and not settled & ~k_settled
                    and not k_used & ~used
                ):
                    break
            else:
                kept.append(c)
                better.append(self._seen_from(c))
        return kept

    def _seen_from(self, c: Configuration) -> tuple[int, int, int, int]:
        """Return the four bit masks of operations by which `c` is compared for dominance.

        They are: the placed operations; the placed changes that are not spare; the operations that
        are placed or free; and the pending operations that were used.
        """
        done = c[1]
        spare = 0
        for changes, waiting in self._changes:
            if not waiting & ~done:
                spare |= changes
        return done, done & self._all_changes & ~spare, done | c[3], c[2]
