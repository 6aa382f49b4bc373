"""Reports changed keys to listeners: to watches, and to listeners on this member only.

A blocking command waits for a key to be filled, a subscriber for a message, a client that keeps
copies for any change.  Only a client's own member knows what the client waits for; this is
never part of the replicated state.  A `BatchEvents` is collected while a batch is executed, and
delivered after it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, Protocol

Place = tuple[int, bytes]
"""(number of a database, key in it)."""


def session_key(session: bytes) -> bytes:
    """Return the pseudo-key of database 0 that is touched when a session of
    `comitia.machines.locks` has news.
    """
    return b"comitia:session:" + session


class KeyListener(Protocol):
    """A listener that learns of every change while it is among the `KeyListeners`."""

    def on_touch(self, place: Place) -> None:
        """Note a change at `place`."""

    def on_replace(self, number: int, there: Callable[[bytes], bool]) -> None:
        """Database `number` was replaced; `there` tests whether a key existed before
        or exists now.
        """


KeyListeners = list[KeyListener]
"""The listeners: usually none, so that a command only checks for an empty list."""


class Publication(NamedTuple):
    """A published message."""

    channel: bytes
    message: bytes
    sharded: bool = False
    """Is it only for subscribers by SSUBSCRIBE?"""


class BatchEvents:
    """The effects of one batch, in order."""

    __slots__ = ("filled", "missed", "replaced", "touched")

    def __init__(self) -> None:
        self.touched: dict[Place, None] = {}
        """Keys that were written, removed or given another deadline."""
        self.replaced: set[int] = set()
        """Databases that were emptied or swapped: any of their keys may have changed."""
        self.filled: list[Place] = []
        """The `touched` keys that hold a container at the end of the batch."""
        self.missed = False
        """The state came as a snapshot, so the changes before it are unknown."""

    def __bool__(self) -> bool:
        return bool(self.touched or self.replaced or self.missed)

    def on_touch(self, place: Place) -> None:
        """Note a change at `place`."""
        self.touched[place] = None

    def on_replace(self, number: int, there: Callable[[bytes], bool]) -> None:
        """Note that database `number` was replaced."""
        self.replaced.add(number)


class ChangedKeys:
    """The keys that a batch has changed, for clients that cache them."""

    __slots__ = ("by", "everything", "keys")

    def __init__(self) -> None:
        self.by = -1
        """The place of the present command in the batch; -1 while expired keys are removed."""
        self.keys: dict[bytes, list[int]] = {}
        """The changed keys of all databases, each with the commands that changed it."""
        self.everything = False
        """A database was emptied or swapped, or the state came as a snapshot."""

    def __bool__(self) -> bool:
        return self.everything or bool(self.keys)

    def on_touch(self, place: Place) -> None:
        """Note a change at `place`."""
        changed = self.keys.setdefault(place[1], [])
        if self.by not in changed[-1:]:
            changed.append(self.by)

    def on_replace(self, number: int, there: Callable[[bytes], bool]) -> None:
        """Note that database `number` was replaced."""
        self.everything = True
