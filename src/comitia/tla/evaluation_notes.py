"""Notes about what the evaluation of a specification has met, for the report of a search."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from typing import ClassVar

from comitia.check.state_encoding import Numbering, NumberingFrozenError


class NoteTopic(Enum):
    """A report has at most one note about each."""

    EXCEPT = auto()
    RANDOM = auto()
    TEXT = auto()
    """An operator has made a string that TLC writes in another way."""


class Notes(dict[NoteTopic, str]):
    """The notes about one specification."""

    now: ClassVar[Notes | None] = None
    """Those of the specification that is being loaded or searched."""


def note(topic: NoteTopic, text: Callable[[], str]) -> None:
    """Keep `text` if it is the first about its topic."""
    if Notes.now is not None and topic not in Notes.now:
        if not Numbering.allowed:
            raise NumberingFrozenError  # what a child process learns would be lost
        Notes.now[topic] = text()
