"""Lessons: all processes of a search give the same numbers to the same values.

A state is an integer made of numbers that a space gives out as it meets new values
(`comitia.check.state_encoding`).  Only the driver, the *teacher*, meets them on its own.  It writes
down each call from which its space has learned something, and a driver that resumes repeats these
calls in the same order.  Every worker, a *pupil*, does the same, unless the space is a world: then
the teacher adds its notes (`comitia.check.nodes.step_cache`), which are much quicker to read.

This relies on steps that are the same in every process.  Each lesson therefore has a hash of the
new values in their order, and a process that arrives at another hash ends the search.
"""

from __future__ import annotations

import io
import pickle
import zlib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from comitia.campaigns.directory import atomic_write
from comitia.campaigns.errors import CampaignError
from comitia.campaigns.stable_hash import stable_hash
from comitia.check.nodes.local_states import Seat
from comitia.check.nodes.step_cache import CacheDelta, CacheDeltaWriter
from comitia.check.nodes.world import World
from comitia.check.state_encoding import Numbering, NumberingCall, NumberingFrozenError
from comitia.check.state_space import Space, State, Violation

NONDETERMINISTIC_MODEL = (
    "the model takes other steps, or takes them in another order, in another process: a step may "
    "not depend on random numbers, a clock or the order of a set, so sort a set before you walk it"
)


@contextmanager
def frozen_numbering() -> Iterator[None]:
    """Within the block, a space raises Unlearnt instead of giving out a number."""
    Numbering.allowed = False
    try:
        yield
    finally:
        Numbering.allowed = True


class _PlainStringPickler(pickle.Pickler):
    """Writes the names of timers as text: other processes may not find the class of an enum."""

    def reducer_override(self, value: object) -> Any:
        return (str, (str.__str__(value),)) if isinstance(value, str) else NotImplemented


@dataclass(frozen=True)
class NumberingUpdate:
    """All that the teacher has learned between two tasks."""

    calls: list[tuple[Any, ...]]
    hash: int
    """The hash of the values that get their numbers from the calls."""
    delta: CacheDelta | None
    delta_hash: int
    """The hash of the values that get their numbers from the notes."""

    def write(self, path: Path) -> None:
        """Write the lesson behind its checksum."""
        buffer = io.BytesIO()
        _PlainStringPickler(buffer).dump(self)
        data = buffer.getvalue()
        with atomic_write(path) as file:
            file.write(_checksum(data) + data)

    @staticmethod
    def read(path: Path) -> NumberingUpdate:
        """Raise CampaignError if the file has changed: the search would take wrong steps."""
        data = path.read_bytes()
        if data[:4] != _checksum(data[4:]):
            raise CampaignError(f"{path} is damaged: begin again in an empty folder")
        update: NumberingUpdate = pickle.loads(data[4:])  # noqa: S301 - from the driver of this search
        return update


def _checksum(data: bytes) -> bytes:
    return zlib.crc32(data).to_bytes(4, "big")


class NumberingReplica:
    """A space that has learned the first `updates` in `folder`."""

    def __init__(self, space: Space, folder: Path) -> None:
        self.space, self._folder, self.updates = space, folder, 0
        self._numbered: list[Any] = []
        self._sources: list[NumberingCall] = []

    def catch_up(self, updates: int) -> Iterator[None]:
        """Learn the lessons that are missing; yield now and then, as a sign of life."""
        while self.updates < updates:
            for count, _ in enumerate(self._apply(NumberingUpdate.read(self._next_file())), 1):
                if count % 256 == 0:
                    yield None
            self.updates += 1
            yield None

    def _next_file(self) -> Path:
        return self._folder / f"{self.updates}.lesson"

    def _apply(self, update: NumberingUpdate) -> Iterator[None]:
        if update.delta is None or not isinstance(self.space, World):
            yield from self._repeat(update)
            return
        Numbering.numbered = self._numbered
        try:
            yield from update.delta.apply_to(self.space)
        finally:
            Numbering.numbered = None
        if hash(self._hashes()) != update.delta_hash or not update.delta.matches(self.space):
            raise CampaignError(NONDETERMINISTIC_MODEL)

    def _repeat(self, update: NumberingUpdate) -> Iterator[None]:
        for call in update.calls:
            with suppress(Violation):  # the teacher has met it too, and deals with it
                self._learn(*call)
            yield None
        if hash(self._hashes()) != update.hash:
            raise CampaignError(NONDETERMINISTIC_MODEL)

    def _learn(self, method: str, *arguments: Any) -> Any:
        Numbering.numbered, Numbering.sources = self._numbered, self._sources
        try:
            if method == "story":
                return self.space.story(arguments[0], Violation(*arguments[1:]))
            return getattr(self.space, method)(*arguments)
        finally:
            Numbering.numbered = Numbering.sources = None

    def _hashes(self) -> tuple[int, ...]:
        """Return the hashes of the values that have got their numbers in this lesson."""
        values, self._numbered = self._numbered, []
        # Most are seats, which hold only integers.
        return tuple(
            hash(it) if type(it) is Seat else stable_hash(it, fields=True) for it in values
        )


class NumberingLeader(NumberingReplica):
    """Stands in for the space of the driver, and notes the calls from which it learns."""

    def __init__(self, space: Space, folder: Path) -> None:
        super().__init__(space, folder)
        self._calls: list[tuple[Any, ...]] = []
        # A subclass may need more than the notes hold.
        self._delta_writer = CacheDeltaWriter(space) if type(space) is World else None
        folder.mkdir(exist_ok=True)

    def __getattr__(self, name: str) -> Any:
        """Return the attributes of the space that give out no numbers."""
        return getattr(self.space, name)

    def publish(self) -> int:
        """Write the calls since the last lesson as a new one; return the number of lessons."""
        if self._calls:
            hashes = self._hashes()
            noted = tuple(hashes[at] for source in self._sources for at in source.numbered)
            NumberingUpdate(self._calls, hash(hashes), self._next_delta(), hash(noted)).write(
                self._next_file()
            )
            self._calls, self.updates = [], self.updates + 1
        return self.updates

    def _apply(self, update: NumberingUpdate) -> Iterator[None]:
        yield from self._repeat(update)
        self._next_delta()  # the lesson has them already

    def _next_delta(self) -> CacheDelta | None:
        sources, self._sources = self._sources, []
        return None if self._delta_writer is None else self._delta_writer.next_delta(sources)

    def initial(self) -> Any:
        return self._call_and_log("initial")

    def confirmed(self) -> Any:
        confirmed = self._call_and_log("confirmed")
        self.publish()  # the next pass may take other steps, so no lesson spans two
        return confirmed

    def doubt_ends(self, all_end: bool) -> None:
        self._call_and_log("doubt_ends", all_end)

    def story(self, path: list[State], violation: Violation) -> Any:
        return self._call_and_log(
            "story", path, violation.property, violation.reason, violation.action
        )

    def expand(self, state: State) -> Any:
        return self._log_if_new("expand", state)

    def edges(self, state: State) -> Any:
        return self._log_if_new("edges", state)

    def _log_if_new(self, method: str, state: State) -> Any:
        Numbering.allowed = False
        try:
            return getattr(self.space, method)(state)
        except NumberingFrozenError:
            Numbering.allowed = True
            return self._call_and_log(method, state)
        finally:
            Numbering.allowed = True

    def _call_and_log(self, *call: Any) -> Any:
        self._calls.append(call)
        return self._learn(*call)
