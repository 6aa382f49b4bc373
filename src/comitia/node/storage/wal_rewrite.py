"""Rewrites a node's full state into the write-ahead log, so that older segments can be removed, and
replays the log.  The state is written in parts, interleaved with new changes:

    STATE_BEGIN part   CHANGE   STATE_PART part   CHANGE   ...   STATE_END

A replay first assembles the parts.  At STATE_END it applies the CHANGE records logged since
STATE_BEGIN on top.  A part may already contain the effect of such a change on a key of a `Table`;
that is harmless, because the change sets the key again.  The writer therefore needs no frozen copy
of a table, which would be costly to read: each part is taken from the table's current contents.

Once STATE_END is written, all segments before its STATE_BEGIN may be removed.  The remaining log
may therefore start in the middle of an earlier rewrite.  A replay ignores all records before the
first STATE_BEGIN, unless the log still has its very first record.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import astuple

from comitia.kernel import DecodeError, Table
from comitia.kernel.coverage_marks import mark
from comitia.kernel.persistent_log import Log
from comitia.kernel.stable_state import StableCodec, Values
from comitia.node.storage.wal import Wal
from comitia.node.storage.wal_segment import (
    CHANGE,
    OPTIONAL_CHANGE,
    STATE_BEGIN,
    STATE_END,
    STATE_PART,
    CorruptLog,
    Item,
)

PART_BYTES = 256 << 10
"""The approximate size of one part of the full state."""
PART_ITEMS = 1000
"""The most entries or keys in one part: small ones cost more time than bytes."""


def optional_change(codec: StableCodec, values: Values) -> list[Item]:
    """Return the record that stores the optional attributes among `values`, if there are any."""
    change = codec.difference(None, (UNSET,) * codec.required + values[codec.required :])
    return [(OPTIONAL_CHANGE, change)] if change else []


def parts(codec: StableCodec, now: Callable[[], Values]) -> Iterator[bytes]:
    """Yield a node's full durable state as encoded chunks of about `PART_BYTES` each.

    Applying the chunks in order rebuilds the state.  The callback `now` returns the node's current
    state.  That state may change between chunks, so the caller must also write every change made
    after the first chunk to the write-ahead log, and an `optional_change`.
    """
    values = now()[: codec.required]
    state = tuple(_emptied(value) for value in values)
    yield codec.difference(None, state)
    for index, value in enumerate(values):
        if isinstance(value, Log):
            yield from _parts_of_log(codec, state, index, value)
        elif isinstance(value, Table):
            yield from _parts_of_table(codec, state, index, now)


def _emptied(value: Any) -> Any:
    if isinstance(value, Log):
        return value.cut_after(value.first - 1)
    return Table() if isinstance(value, Table) else value


def _parts_of_log(codec: StableCodec, state: Values, index: int, log: Log[Any]) -> Iterator[bytes]:
    while state[index].last < log.last:
        last, _ = log.fitting(state[index].last + 1, _weight, PART_BYTES)
        following = (*state[:index], log.cut_after(last), *state[index + 1 :])
        yield codec.difference(state, following)
        state = following


def _parts_of_table(
    codec: StableCodec, state: Values, index: int, now: Callable[[], Values]
) -> Iterator[bytes]:
    keys, at = now()[index].keys(), 0
    while at < len(keys):
        table, some, room = now()[index], [], PART_BYTES
        while at < len(keys) and room > 0:
            item = (keys[at], table[keys[at]]) if keys[at] in table else None
            if item is not None:
                some.append(item)
            at, room = at + 1, room - _weight(item)
        if part := codec.difference(state, (*state[:index], Table(some), *state[index + 1 :])):
            yield part


def _weight(item: object) -> int:
    """Return the size of `item` in bytes, as counted when a node's state is split into chunks of
    about `PART_BYTES`.

    Small items count as a minimum size, so that no chunk has more than `PART_ITEMS` items.
    """
    return max(_size(item), PART_BYTES // PART_ITEMS)


def _size(value: object) -> int:
    if isinstance(value, bytes | str):
        return len(value)
    if isinstance(value, Struct):
        value = astuple(value)
    return sum(map(_size, value)) if isinstance(value, tuple | frozenset) else 8


class _StateReplay:
    """Rebuilds a node's stable state from the records of its write-ahead log."""

    def __init__(self, codec: StableCodec) -> None:
        self._codec = codec
        self.known = False
        """Whether `values` is the full state: a rewrite was complete, or the log has all its
        segments.
        """
        self.values: Values | None = None
        self._rewritten: Values | None = None
        self._later: list[bytes] | None = None
        """The changes since the last STATE_BEGIN record; None before the first one."""

    def take(self, kind: int, data: bytes) -> None:
        """Apply the next record of the write-ahead log to the state being rebuilt.  Raises
        DecodeError.
        """
        if self.known:
            if kind in (CHANGE, OPTIONAL_CHANGE):
                self.values = self._codec.apply(self.values, data)
        elif kind == STATE_BEGIN:
            self._rewritten, self._later = self._codec.apply(None, data), []
        elif self._later is None:
            return  # it continues from a removed record
        elif kind in (CHANGE, OPTIONAL_CHANGE):
            self._later.append(data)
        elif kind == STATE_PART:
            self._rewritten = self._codec.apply(self._rewritten, data)
        elif kind == STATE_END:
            self.known, self.values = True, self._rewritten
            for change in self._later:
                mark("wal.change-during-rewrite")
                self.values = self._codec.apply(self.values, change)


def read_state(wal: Wal, codec: StableCodec) -> Values | None:
    """Recover `wal` and return its last durable state, None if the log is new.

    Raises the exceptions of `Wal.recover`, and CorruptLog if the records do not make up a state.
    """
    reading = _StateReplay(codec)
    for segment, items in wal.recover():
        reading.known = reading.known or wal.oldest == 1
        for kind, data in items:
            try:
                reading.take(kind, data)
            except DecodeError as error:
                raise CorruptLog(wal.path(segment), 0, str(error)) from error
    if not reading.known and wal.oldest > 1:
        missing = wal.path(wal.oldest - 1)
        raise CorruptLog(missing, 0, "the segment is missing and no later one holds the full state")
    return reading.values
