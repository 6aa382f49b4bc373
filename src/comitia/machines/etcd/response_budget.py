"""Keeps the responses to a batch within the memory that this member can spare.

A short transaction can ask for many copies of all keys.  Members differ in their free memory, so
each executes all writes, and only the response may be lost.
"""

from __future__ import annotations

from collections.abc import Sequence

from comitia.machines.etcd.record_encoding import Record
from comitia.machines.exactly_once import MAX_KEPT
from comitia.machines.memory_check import REPLY_COPIES, has_memory


class ResponseBudget:
    """Counts the records in the responses to one batch."""

    def __init__(self) -> None:
        self._earlier_bytes = 0
        self.response_bytes = 0
        """The size of the records in the current response."""
        self._is_exceeded = False

    def admits(self, records: Sequence[Record]) -> bool:
        """Return whether the current response can take `records`; if not, it is lost."""
        self.response_bytes += sum(map(len, records))
        if self.response_bytes > MAX_KEPT and not self._is_exceeded:
            needed_bytes = REPLY_COPIES * (self._earlier_bytes + self.response_bytes)
            self._is_exceeded = not has_memory(needed_bytes)
        return not self._is_exceeded

    def end_response(self) -> bool:
        """Return whether the current response has all its records, and begin the next."""
        is_complete = not self._is_exceeded
        if is_complete:
            self._earlier_bytes += self.response_bytes
        self.response_bytes, self._is_exceeded = 0, False
        return is_complete
