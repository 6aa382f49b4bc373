"""All lessons of the explorer, in the order in which the page lists them."""

from __future__ import annotations

from comitia.explorer.lesson import Lesson
from comitia.explorer.lessons import commit, generals, liars, locks, logs, paxos, raft

LESSONS: tuple[Lesson, ...] = (
    *raft.LESSONS,
    *paxos.LESSONS,
    *generals.LESSONS,
    *logs.LESSONS,
    *commit.LESSONS,
    *liars.LESSONS,
    *locks.LESSONS,
)


def named(name: str) -> Lesson:
    """Return the lesson of this name.  Raises ValueError if there is none."""
    for lesson in LESSONS:
        if lesson.name == name:
            return lesson
    raise ValueError(f"no lesson {name!r}; there are: {', '.join(each.name for each in LESSONS)}")
