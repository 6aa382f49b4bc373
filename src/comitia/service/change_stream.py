"""The changes made by a machine's commands, as one ordered stream for watches and notifications.

A reader receives a change before any client of this member has a reply that shows it.  The machine
defines the form of a change, and the name of its place in the order: a revision or a transaction's
number, as in its replies.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from comitia.machines.state_machine import ChangeSource

ChangeCallback = Callable[[Sequence[Any] | None], None]
"""Receives changes in order, or None if some are missing because the state came as a snapshot.  It
must neither raise nor change the machine.
"""


class ChangeStream:
    """The changes of one machine at this member, for any number of readers."""

    def __init__(self, machine: ChangeSource) -> None:
        self._machine = machine
        self._readers: dict[ChangeCallback, None] = {}

    def read(self, reader: ChangeCallback) -> None:
        """Send `reader` all changes from now on."""
        if not self._readers:
            self._machine.follow(self._tell)
        self._readers[reader] = None

    def leave(self, reader: ChangeCallback) -> None:
        """Send `reader` no further changes."""
        if self._readers.pop(reader, self) is None and not self._readers:
            self._machine.follow(None)

    def _tell(self, changes: Sequence[Any] | None) -> None:
        for reader in [*self._readers]:
            reader(changes)
