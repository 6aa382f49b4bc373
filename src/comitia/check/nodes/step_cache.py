"""Notes: a world passes on what it has learned, so that another need not find it out again.

Most of what a world learns are tables of numbers: the moves of a seat, or the seat after a message
has arrived.  The notes hold their new entries as they are.  The model's own values, such as nodes,
messages and the memories of invariants, cannot be copied to another process, since their classes
may be local and their parts may be compared by identity.  For them the notes name the calls that
have met them first (`comitia.check.state_encoding.assigns_numbers`), and the reader repeats these
few.

A world that reads notes can expand states while it does not learn, and tell their properties.  It
does not know what a seat consists of, so it must not be asked anything else.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Any

from comitia.check.nodes.world import World
from comitia.check.state_encoding import NumberingCall
from comitia.check.state_space import State


@dataclass(frozen=True)
class CacheDelta:
    """All that a world has learned since its last notes, as plain data."""

    calls: list[tuple[int, str, tuple[Any, ...]]]
    """The position of the owner in `World.owners`, the method, and its arguments."""
    counts: list[int]
    """How many values each of `World.numbers` has after these calls."""
    forgotten: int
    tables: list[dict[int, Any]]
    puts: dict[int, dict[int, int]]
    dead_end: State | None
    keeps_dead_values: bool

    def apply_to(self, world: World) -> Iterator[None]:
        """Teach `world`, which has read all earlier notes; yield after each call."""
        owners = world.owners()
        for owner, method, arguments in self.calls:
            getattr(owners[owner], method)(*arguments)
            yield None
        while world.forgotten < self.forgotten:
            world.forget_seats()
        for table, entries in zip(world.tables(), self.tables, strict=True):
            table.update(entries)
        for bundle, entries in self.puts.items():
            world.puts[bundle].update(entries)
        world.dead_end = self.dead_end
        if self.keeps_dead_values:
            world.keep_dead_values()

    def matches(self, world: World) -> bool:
        """Return whether `world` has numbered as many values as the writer of these notes."""
        return _counts(world) == self.counts


class CacheDeltaWriter:
    """Writes the notes of a world."""

    def __init__(self, world: World) -> None:
        self._world, self._forgotten = world, world.forgotten
        self._noted: dict[int, int] = {}
        """By the identity of a table: how many of its entries are in earlier notes."""

    def next_delta(self, sources: Iterable[NumberingCall]) -> CacheDelta:
        """Return the next notes; `sources` are those since the last ones."""
        world = self._world
        if self._forgotten != world.forgotten:
            self._noted, self._forgotten = {}, world.forgotten
        owners = world.owners()
        return CacheDelta(
            [(owners.index(it.owner), it.method, it.arguments) for it in sources],
            _counts(world),
            world.forgotten,
            [self._new(table) for table in world.tables()],
            {bundle: new for bundle, table in world.puts.items() if (new := self._new(table))},
            world.dead_end,
            world.keeps_dead_values,
        )

    def _new(self, table: dict[int, Any]) -> dict[int, Any]:
        count = len(table) - self._noted.get(id(table), 0)
        self._noted[id(table)] = len(table)
        return dict(islice(reversed(table.items()), count))


def _counts(world: World) -> list[int]:
    return [len(numbers.values) for numbers in world.numbers()]
