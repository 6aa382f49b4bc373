"""Lets several readers, such as a snapshot and a comparison, each see a state of their own time."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Generic, TypeVar, cast

K = TypeVar("K")
V = TypeVar("V")


class CopyOnWrite(Generic[K, V]):
    """Tracks the parts of a state, such as its shards, that some reader has yet to read."""

    def __init__(self) -> None:
        self.frozen: dict[K, V] = {}
        """A writer must copy a part that it finds here, instead of changing it.

        Only the newest reader's version is listed.  That protects older readers too: whatever they
        still share with the writer, the newest reader shares as well.
        """
        self._unread: dict[int, dict[K, V]] = {}

    def read(self, parts: dict[K, V]) -> Iterator[tuple[K, V]]:
        """Freeze `parts` now, and yield them; the iterator consumes that dict."""
        reader = self._read(parts)
        next(reader)  # from here on it cleans up, even if it is dropped unread
        return cast("Iterator[tuple[K, V]]", reader)

    def _read(self, parts: dict[K, V]) -> Iterator[tuple[K, V] | None]:
        self.frozen.update(parts)
        self._unread[id(parts)] = parts
        try:
            yield None
            for key in [*parts]:
                yield key, parts[key]
                del parts[key]
                if len(self._unread) == 1 or not any(key in o for o in [*self._unread.values()]):
                    del self.frozen[key]
        finally:
            del self._unread[id(parts)]
            if not self._unread:
                self.frozen.clear()
