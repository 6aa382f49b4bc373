"""Warnings that arise while a specification is evaluated, collected for the report of the
search."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from typing import ClassVar

from comitia.check.state_encoding import Numbering, NumberingFrozenError


class NoteTopic(Enum):
    """The subject of a note.  A report has at most one note on each subject."""

    EXCEPT = auto()
    RANDOM = auto()
    TEXT = auto()
    """An operator has produced a string that TLC would format differently."""


class Notes(dict[NoteTopic, str]):
    """The notes collected for one specification, by topic."""

    now: ClassVar[Notes | None] = None
    """The notes of the specification that is being loaded or searched."""


def note(topic: NoteTopic, text: Callable[[], str]) -> None:
    """Record the result of `text()` as a note, unless `topic` already has one."""
    if Notes.now is not None and topic not in Notes.now:
        if not Numbering.allowed:
            raise NumberingFrozenError  # a child process leaves this to its parent
        Notes.now[topic] = text()
