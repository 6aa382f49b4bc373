"""Transactions on registers: finds the order in which the versions of a key were written.

Written values are all different, so a read shows which transaction wrote its value; but unlike a
list it does not show the earlier values.  Of two transactions that wrote one key, either may be the
first, and the readers of its version then came before the other's write (rw).  The search looks for
an order without a cycle that the level forbids (by Adya's definition any such order will do):

1. It first tries one order, guessed from the known dependencies and the return times.
2. If one order of two writes would close a cycle, it fixes the opposite order, and repeats.
3. It tries the remaining pairs of writes in both orders, until time runs out.

A positive answer comes with an order of all versions.  A negative answer means that every order has
a forbidden cycle.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from heapq import heappop, heappush
from itertools import pairwise
from typing import Any, Final

from comitia.history.verdict import Expired, SearchTimeout

Pair = tuple[int, int, Any]
"""Two transactions that wrote the same key, and that key."""
Dependency = tuple[int, int, Any]
"""An edge between two transactions: (from, to, reason)."""

_MAX_TRANSACTIONS: Final = 20_000
"""Beyond this size only the first guess is tried, since the search needs quadratic memory."""


@dataclass(slots=True)
class Versions:
    """The versions of one key: the transactions that wrote and read them."""

    key: Any
    writers: dict[int, Any] = field(default_factory=dict)
    """Transaction -> the last value that it wrote."""
    readers: dict[int, list[int]] = field(default_factory=dict)
    """Writer -> the transactions that read its version."""

    def before(self, one: int, two: int) -> Iterator[Dependency]:
        """Yield the dependency edges that arise if transaction `one` wrote this key before `two`.

        `one` must then precede `two` (write-write), and so must every transaction that read the
        value written by `one` (read-write).
        """
        value = self.writers[two]
        yield one, two, ("ww", self.key, value)
        for reader in self.readers.get(one, ()):
            if reader != two:
                yield reader, two, ("rw", self.key, value)


class VersionOrderSearch:
    """Searches for an order of each key's versions that leaves no forbidden cycle."""

    def __init__(
        self,
        count: int,
        known: Sequence[Dependency],
        keys: Sequence[Versions],
        kinds: tuple[str, ...],
        ends: Sequence[int],
        expired: Expired,
    ) -> None:
        """Prepare to search for an order of each key's writes that causes no forbidden cycle.

        The dependency graph has `count` nodes, and initially the edges `known`.  `ends` holds the
        time at which each transaction returned, which is used to guess a likely order.
        """
        self._count, self._keys, self._ends, self._expired = count, keys, ends, expired
        self._apart = "apart" in kinds
        self._anti = self._apart or "rw" in kinds
        self._known = list(known)
        self._pairs: dict[Pair, Versions] = {}

    def find(self) -> tuple[list[Dependency], bool]:
        """Search for an order of each key's writes that causes no forbidden dependency cycle.

        If there is one, return (its dependencies, True).  Otherwise return (dependencies that
        contain a forbidden cycle, False).  Raises SearchTimeout if time runs out.
        """
        guessed = self._guessed(self._known)
        if self._order(guessed) is not None:
            return guessed, True
        if self._order(self._known) is None:
            return self._known, False
        if self._count > _MAX_TRANSACTIONS:
            raise SearchTimeout(
                f"more than {_MAX_TRANSACTIONS} transactions, and no order at first sight"
            )
        for versions in self._keys:
            writers = list(versions.writers)
            for n, one in enumerate(writers):
                self._pairs.update({(one, two, versions.key): versions for two in writers[n + 1 :]})
        return self._search(self._known, list(self._pairs))

    def _search(self, arrows: list[Dependency], pairs: list[Pair]) -> tuple[list[Dependency], bool]:
        while True:
            if self._expired():
                raise SearchTimeout("out of time in search of an order of versions")
            guessed = self._guessed(arrows)
            if self._order(guessed) is not None:
                return guessed, True
            reached = self._reached(arrows)
            if reached is None:
                return arrows, False
            left: list[Pair] = []
            forced = list(arrows)
            for pair in pairs:
                one, two, _ = pair
                versions = self._pairs[pair]
                forward, backward = list(versions.before(one, two)), list(versions.before(two, one))
                if self._closes(reached, forward):
                    forced.extend(backward)
                elif self._closes(reached, backward):
                    forced.extend(forward)
                else:
                    left.append(pair)
            if len(left) == len(pairs):
                break
            arrows, pairs = forced, left
        if not pairs:
            return arrows, True
        one, two, _ = pairs[0]
        versions = self._pairs[pairs[0]]
        failed, found = self._search([*arrows, *versions.before(one, two)], pairs[1:])
        if found:
            return failed, True
        return self._search([*arrows, *versions.before(two, one)], pairs[1:])

    def _ends_of(self, arrow: Dependency) -> tuple[int, int] | None:
        """Translate the dependency `arrow` into (earlier event, later event).

        Event 2n is the begin of transaction n, and event 2n+1 its commit.  Return None if the
        isolation level ignores this kind of dependency.
        """
        one, two, (kind, *_) = arrow
        if kind == "rw":
            if not self._anti:
                return None
            return (2 * one, 2 * two + 1) if self._apart else (2 * one + 1, 2 * two)
        return 2 * one + 1, 2 * two

    def _order(self, arrows: Sequence[Dependency]) -> tuple[list[int], list[set[int]]] | None:
        """Sort the transactions' begin and commit events topologically by the edges `arrows`.

        Return (the events, latest first; the direct successors of each event), or None if there is
        a cycle.
        """
        after: list[set[int]] = [set() for _ in range(2 * self._count)]
        for node in range(self._count):
            after[2 * node].add(2 * node + 1)
        for arrow in arrows:
            moments = self._ends_of(arrow)
            if moments is not None:
                after[moments[0]].add(moments[1])
        try:
            return list(TopologicalSorter(dict(enumerate(after))).static_order()), after
        except CycleError:
            return None

    def _reached(self, arrows: Sequence[Dependency]) -> list[int] | None:
        """Return the transitive closure of the dependencies `arrows`; None if they have a cycle.

        For each event (a transaction's begin or commit), the result has a bit mask of the events
        that are reachable from it.
        """
        found = self._order(arrows)
        if found is None:
            return None
        order, after = found
        reached = [0] * len(after)
        for moment in order:
            bits = 1 << moment
            for later in after[moment]:
                bits |= reached[later]
            reached[moment] = bits
        return reached

    def _closes(self, reached: list[int], arrows: Sequence[Dependency]) -> bool:
        """Would adding one of the dependencies `arrows` create a cycle?"""
        for arrow in arrows:
            moments = self._ends_of(arrow)
            if moments is not None and reached[moments[1]] >> moments[0] & 1:
                return True
        return False

    def _guessed(self, arrows: list[Dependency]) -> list[Dependency]:
        """Guess an order of each key's writes, and return the dependencies that follow from it.

        The result also includes `arrows`, the dependencies that are already known.
        """
        place = self._places(arrows)
        guessed = list(arrows)
        for versions in self._keys:
            writers = sorted(versions.writers, key=place.__getitem__)
            for one, two in pairwise(writers):
                guessed.extend(versions.before(one, two))
        return guessed

    def _places(self, arrows: list[Dependency]) -> list[int]:
        """Sort the transactions topologically by `arrows`, and return the position of each.

        Ties go to the transaction that returned first.  If there is a cycle, return times alone
        decide.
        """
        before: dict[int, set[int]] = {node: set() for node in range(self._count)}
        for one, two, (kind, *_) in arrows:
            if kind != "rw" or (self._anti and not self._apart):
                before[two].add(one)
        sorter = TopologicalSorter(before)
        place = [0] * self._count
        try:
            sorter.prepare()
        except CycleError:
            return list(self._ends)
        ready: list[tuple[int, int]] = []
        count = 0
        while sorter.is_active():
            for node in sorter.get_ready():
                heappush(ready, (self._ends[node], node))
            _, node = heappop(ready)
            place[node] = count = count + 1
            sorter.done(node)
        return place
