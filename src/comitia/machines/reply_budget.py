"""Keeps the replies to a batch within the memory that this member can spare.

A short transaction or script can ask for many copies of all keys.  Members differ in their free
memory, so each executes all writes, and only the reply may be lost.
"""

from __future__ import annotations

from collections.abc import Iterable

from comitia.machines.exactly_once import MAX_KEPT
from comitia.machines.memory_check import has_memory

REPLY_COPIES = 4
"""While a reply is built, it may need this multiple of its size."""
SHORT_COPY = 1 << 10
"""A copy of up to this many bytes takes about as much memory as its command, and is not counted."""


class ReplyBudget:
    """Counts the bytes of the replies to one batch."""

    def __init__(self) -> None:
        self._earlier_bytes = 0
        self.reply_bytes = 0
        """The size of the current reply."""
        self._is_exceeded = False

    def admits(self, strings: Iterable[bytes]) -> bool:
        """Return whether the current reply can take `strings`; if not, it is lost."""
        return self.admits_bytes(sum(map(len, strings)))

    def admits_bytes(self, size: int) -> bool:
        """Like `admits`, for strings of `size` bytes in all."""
        self.reply_bytes += size
        if self.reply_bytes > MAX_KEPT and not self._is_exceeded:
            needed_bytes = REPLY_COPIES * (self._earlier_bytes + self.reply_bytes)
            self._is_exceeded = not has_memory(needed_bytes)
        return not self._is_exceeded

    def admits_copy(self, size: int) -> bool:
        """Return whether a whole reply of at least `size` bytes can be built.

        A short one may be lost, too, but only in a batch whose replies no snapshot keeps.
        """
        total_bytes = self._earlier_bytes + size
        if total_bytes > MAX_KEPT and not has_memory(REPLY_COPIES * total_bytes):
            return False
        self._earlier_bytes = total_bytes
        return True

    def end_reply(self) -> bool:
        """Return whether the current reply is complete, and begin the next."""
        is_complete = not self._is_exceeded
        if is_complete:
            self._earlier_bytes += self.reply_bytes
        self.reply_bytes, self._is_exceeded = 0, False
        return is_complete
