"""Lessons: all processes of a search give the same numbers to the same values.

A state is an integer made of numbers that a space gives out as it meets new values
(`comitia.check.packing`).  Only the driver, the *teacher*, meets them on its own.  It writes down
each call from which its space has learned something, and every worker, a *pupil*, repeats these
calls in the same order.  A pupil that starts late, or a driver that resumes, reads the same files.

This relies on steps that are the same in every process.  Each lesson therefore ends with a hash of
the new values in their order, and a pupil that arrives at another hash ends the search.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from comitia.campaigns.errors import CampaignError
from comitia.campaigns.folder import read_json, write_json
from comitia.campaigns.hashing import steady
from comitia.check.packing import Learning, Unlearnt
from comitia.check.space import Space, State, Violation

UNSTEADY = (
    "the model takes other steps, or takes them in another order, in another process: a step may "
    "not depend on random numbers, a clock or the order of a set, so sort a set before you walk it"
)


@contextmanager
def not_learning() -> Iterator[None]:
    """Within the block, a space raises Unlearnt instead of giving out a number."""
    Learning.allowed = False
    try:
        yield
    finally:
        Learning.allowed = True


class Pupil:
    """A space that has learned the first `lessons` in `folder`."""

    def __init__(self, space: Space, folder: Path) -> None:
        self.space, self._folder, self.lessons = space, folder, 0
        self._numbered: list[Any] = []

    def catch_up(self, lessons: int) -> Iterator[None]:
        """Learn the lessons that are missing; yield now and then, as a sign of life."""
        while self.lessons < lessons:
            lesson = read_json(self._folder / f"{self.lessons}.json")
            for count, call in enumerate(lesson["calls"]):
                if count % 256 == 0:
                    yield None
                with suppress(Violation):  # the teacher has met it too, and deals with it
                    self._learn(*call)
            if self._hash() != lesson["hash"]:
                raise CampaignError(UNSTEADY)
            self.lessons += 1

    def _learn(self, method: str, *arguments: Any) -> Any:
        Learning.numbered = self._numbered
        try:
            if method == "story":
                return self.space.story(arguments[0], Violation(*arguments[1:]))
            return getattr(self.space, method)(*arguments)
        finally:
            Learning.numbered = None

    def _hash(self) -> int:
        """Return a hash of the values that have got their numbers in this lesson."""
        found = steady(tuple(self._numbered), fields=True)
        self._numbered.clear()
        return found


class Teacher(Pupil):
    """Stands in for the space of the driver, and notes the calls from which it learns."""

    def __init__(self, space: Space, folder: Path) -> None:
        super().__init__(space, folder)
        self._calls: list[tuple[Any, ...]] = []
        folder.mkdir(exist_ok=True)

    def __getattr__(self, name: str) -> Any:
        """Return the attributes of the space that give out no numbers."""
        return getattr(self.space, name)

    def publish(self) -> int:
        """Write the calls since the last lesson as a new one; return the number of lessons."""
        if self._calls:
            lesson = {"calls": self._calls, "hash": self._hash()}
            write_json(self._folder / f"{self.lessons}.json", lesson)
            self._calls, self.lessons = [], self.lessons + 1
        return self.lessons

    def initial(self) -> Any:
        return self._teach("initial")

    def confirmed(self) -> Any:
        return self._teach("confirmed")

    def story(self, path: list[State], violation: Violation) -> Any:
        return self._teach("story", path, violation.property, violation.reason, violation.action)

    def expand(self, state: State) -> Any:
        return self._teach_if_new("expand", state)

    def edges(self, state: State) -> Any:
        return self._teach_if_new("edges", state)

    def _teach_if_new(self, method: str, state: State) -> Any:
        Learning.allowed = False
        try:
            return getattr(self.space, method)(state)
        except Unlearnt:
            Learning.allowed = True
            return self._teach(method, state)
        finally:
            Learning.allowed = True

    def _teach(self, *call: Any) -> Any:
        self._calls.append(call)
        return self._learn(*call)
