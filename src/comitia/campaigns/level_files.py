"""Stores the levels of a breadth-first search in files, and deduplicates them with NumPy.

A *row* is a state as bytes.  Its first four bytes, the *head*, are reversibly mixed with a hash of
the others: the row still identifies the state exactly, and rows are spread evenly over the heads.
Any range of heads is therefore a fair share of the work, and a contiguous range of every sorted
file.  The last two bytes, the *tail*, are not hashed.  They hold the remaining budget of crashes
and stops, so a state is sorted next to those that subsume it (`Space.richer`).

The *rank* of a state is its position in its level, in the order in which a single process would
visit it.  Its *key* consists of the rank of its parent and the index of the step from there, so
keys have the same order as ranks.

A level consists of *parts*, one for each range of heads, and a part of three files:

| file     | content                        | needed                               |
|----------|--------------------------------|--------------------------------------|
| `.seen`  | the rows, sorted               | to recognise the states later        |
| `.keys`  | the keys, sorted               | to find ranks, and the way back      |
| `.next`  | the rows in the order of keys  | until the level has been expanded    |
"""

from __future__ import annotations

import zlib
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from comitia.campaigns.directory import atomic_write
from comitia.campaigns.errors import CampaignError
from comitia.check.state_space import Space, State

Array = np.ndarray[Any, Any]

HEADS = range(1 << 32)
BLOCK = 1 << 18
"""The most rows of an earlier level that a task holds in memory at once."""

_STEP_BITS = 24
_MIX = 0x9E3779B1
_UNMIX = pow(_MIX, -1, 1 << 32)
_KEY = 8
"""The size of a key in bytes.  A *record* is a row followed by its big-endian key."""
_KINDS = ("seen", "keys", "next")


def key_of(rank: int, step: int = 0) -> int:
    """Return the sort key for successor number `step` of the state at position `rank` in its level.

    The key is never 0, which is reserved for visited states.
    """
    return (rank + 1 << _STEP_BITS) + step


def origin(key: int) -> tuple[int, int]:
    """Decode a state's sort key into (its parent's position in its level, successor number)."""
    return (key >> _STEP_BITS) - 1, key & (1 << _STEP_BITS) - 1


def width_of(space: Space) -> int:
    """Return the size in bytes of a stored state: at least 6, a 4-byte head and a 2-byte tail."""
    return max(space.width, 6)


def rows_of(states: Iterable[State], width: int) -> Array:
    """Encode `states` as a byte array with one row of `width` bytes for each."""
    data = bytearray().join([state.to_bytes(width, "little") for state in states])
    rows = np.frombuffer(data, np.uint8).reshape(-1, width)
    rows[:, :4] = _bytes((_column(rows, 0, "<u4") ^ _middle(rows)) * np.uint32(_MIX), ">u4")
    return rows


def states_of(rows: Array) -> list[State]:
    """Return the states that `rows_of` has turned into `rows`."""
    plain, width = rows.copy(), rows.shape[1]
    plain[:, :4] = _bytes((_heads(rows) * np.uint32(_UNMIX)) ^ _middle(rows), "<u4")
    data, number = plain.tobytes(), int.from_bytes
    return [number(data[at : at + width], "little") for at in range(0, len(data), width)]


def _middle(rows: Array) -> Array:
    """Return an FNV-1a hash of each row, without the row's first four and last two bytes."""
    found = np.zeros(len(rows), np.uint32)
    for column in range(4, rows.shape[1] - 2):
        found = (found ^ rows[:, column]) * np.uint32(0x01000193)
    return found


def _column(rows: Array, at: int, kind: str) -> Array:
    """Return the numbers of type `kind` that begin at byte `at` of each row."""
    numbers = np.ascontiguousarray(rows[:, at : at + np.dtype(kind).itemsize]).view(kind)
    return numbers.ravel().astype(kind[1:])


def _bytes(numbers: Array, kind: str) -> Array:
    return numbers.astype(kind).view(np.uint8).reshape(-1, np.dtype(kind).itemsize)


def _heads(rows: Array) -> Array:
    return _column(rows, 0, ">u4")


def _words(rows: Array) -> Array:
    """Return each row as one string, which NumPy compares and sorts byte by byte."""
    return np.ascontiguousarray(rows).view(f"S{rows.shape[1]}").ravel()


def _sorted(rows: Array) -> Array:
    return np.sort(_words(rows)).view(np.uint8).reshape(-1, rows.shape[1])


def _write(path: Path, array: Array, *, durable: bool = True) -> None:
    with atomic_write(path, durable=durable) as file:
        file.write(array.tobytes())


def _read(path: Path, width: int, start: int, stop: int) -> Array:
    data = np.fromfile(path, np.uint8, (stop - start) * width, offset=start * width)
    return data.reshape(stop - start, width)


def _blocks(path: Path, width: int, heads: range) -> Iterator[Array]:
    """Yield, in blocks, the rows of a sorted file whose first four bytes lie in `heads`."""
    count = path.stat().st_size // width
    if not count:
        return
    ends = [end.to_bytes(4, "big") for end in (heads.start, heads.stop) if end in HEADS]
    places = np.memmap(path, f"S{width}", "r").searchsorted(np.array(ends, f"S{width}"))
    start, stop = int(places[0]), int(places[1]) if heads.stop in HEADS else count
    for at in range(start, stop, BLOCK):
        yield _read(path, width, at, min(at + BLOCK, stop))


class Successors:
    """Collects the successors of a level's states; callers must add them in the level's order."""

    def __init__(self) -> None:
        self._ranks: list[int] = []
        self._counts: list[int] = []
        self.states: list[State] = []

    def add(self, rank: int, successors: list[State]) -> None:
        """Add the successors of the state that has position `rank` in its level."""
        self._ranks.append(rank)
        self._counts.append(len(successors))
        self.states += successors

    def write(self, path: Path, width: int) -> None:
        """Write the successors to `path`, sorted and without duplicates, each with its smallest
        key.
        """
        if max(self._counts, default=0) >> _STEP_BITS:
            raise CampaignError(f"a state has {max(self._counts):,} successors, which is too many")
        counts, total = np.array(self._counts, np.int64), len(self.states)
        firsts = (np.array(self._ranks, np.int64) + 1 << _STEP_BITS) - (counts.cumsum() - counts)
        keys = np.repeat(firsts, counts) + np.arange(total)
        places = dict(zip(reversed(self.states), reversed(range(total)), strict=True))
        keys = keys[np.fromiter(places.values(), np.int64, len(places))]
        records = np.hstack((rows_of(places, width), _bytes(keys, ">i8")))
        _write(path, _sorted(records), durable=False)


class LevelPart(NamedTuple):
    """One shard of a level: the states whose hashed first bytes lie between `start` and `stop`."""

    start: int
    stop: int
    size: int
    checksums: Sequence[int] = ()
    """The CRC-32 of each of its files."""


@dataclass(frozen=True)
class Level:
    """One level of a breadth-first search on disk: all states at one distance from the start."""

    folder: Path
    width: int
    parts: Sequence[LevelPart] = ()

    @property
    def size(self) -> int:
        """The number of states."""
        return sum(part.size for part in self.parts)

    def seen(self, heads: range) -> list[Path]:
        """Return the sorted files that hold this level's states in the range `heads`."""
        parts = (p for p in self.parts if p.size and p.start < heads.stop and heads.start < p.stop)
        return [self._file(part, "seen") for part in parts]

    def write(self, heads: range, rows: Array, keys: Array) -> LevelPart:
        """Write the files of the shard `heads`, given its sorted rows and their keys."""
        part, order = LevelPart(heads.start, heads.stop, len(rows)), keys.argsort()
        if not part.size:
            return part
        contents = np.ascontiguousarray(rows), keys[order].astype("<i8"), rows[order]
        for kind, content in zip(_KINDS, contents, strict=True):
            _write(self._file(part, kind), content)
        return part._replace(checksums=[zlib.crc32(content.data) for content in contents])

    def verify(self, *, retired: bool) -> None:
        """Raise CampaignError if a file is missing or corrupt, since states would be missed."""
        for part in self._filled():
            for kind, checksum in zip(_KINDS, part.checksums, strict=True):
                if retired and kind == "next":
                    continue
                path = self._file(part, kind)
                if not path.exists() or zlib.crc32(path.read_bytes()) != checksum:
                    raise CampaignError(f"{path} is damaged: begin again in an empty directory")

    def retire(self) -> None:
        """Delete the `.next` files, which are needed only until this level has been expanded."""
        for path in self.folder.glob("*.next"):
            path.unlink()

    def pieces(self, ranks: Iterable[int] = ()) -> list[range]:
        """Split this level into ranges of keys, at about the positions given in `ranks`."""
        sample = self._keys(max(self.parts, key=lambda part: part.size))
        size = self.size
        inner = {int(sample[len(sample) * rank // size]) for rank in ranks if 0 < rank < size}
        return [range(*pair) for pair in pairwise([0, *sorted(inner), self._last_key() + 1])]

    def states(self, keys: range) -> tuple[int, list[State]]:
        """Return (position of the first state, states) for the range `keys`, in search order."""
        rank, rows, found = 0, [], []
        for part in self._filled():
            known = self._keys(part)
            start, stop = known.searchsorted([keys.start, keys.stop]).tolist()
            rank += start
            found.append(np.array(known[start:stop]))
            rows.append(_read(self._file(part, "next"), self.width, start, stop))
        return rank, states_of(np.concatenate(rows)[np.concatenate(found).argsort()])

    def every_state(self) -> Iterator[State]:
        """Yield all states of this level in no particular order; this works after `retire`, too."""
        for path in self.seen(HEADS):
            for rows in _blocks(path, self.width, HEADS):
                yield from states_of(rows)

    def rank_of(self, key: int) -> int:
        """Return how many states have a smaller key."""
        return sum(int(self._keys(part).searchsorted(key)) for part in self._filled())

    def key_at(self, rank: int) -> int:
        """Return the key of the state at position `rank` in this level."""
        return bisect_right(range(self._last_key() + 1), rank, key=self.rank_of) - 1

    def _last_key(self) -> int:
        return max(int(self._keys(part)[-1]) for part in self._filled())

    def _filled(self) -> list[LevelPart]:
        return [part for part in self.parts if part.size]

    def _keys(self, part: LevelPart) -> Array:
        return np.memmap(self._file(part, "keys"), "<i8", "r")

    def _file(self, part: LevelPart, kind: str) -> Path:
        return self.folder / f"{part.start:08x}-{part.stop - 1:08x}.{kind}"


def new_states(
    space: Space, heads: range, arrived: Iterable[Path], seen: Iterable[Path], before: int | None
) -> tuple[Array, Array]:
    """Deduplicate the successors in the shard `heads`; return the new ones' sorted rows and keys.

    Candidates come from the files `arrived`, and must have keys below `before`, if that is given.
    A candidate is dropped if the files `seen`, or an earlier candidate, have the same state or one
    that subsumes it.
    """
    width = width_of(space)
    blocks = [block for path in arrived for block in _blocks(path, width + _KEY, heads)]
    records = np.concatenate([np.empty((0, width + _KEY), np.uint8), *blocks])
    del blocks
    if before is not None:
        records = records[_column(records, width, ">i8") < before]
    if len(records):
        records = _sorted(np.concatenate([records, *_near(records, heads, seen)]))
    words = _words(records[:, :width])
    first = np.ones(len(records), bool)
    first[1:] = words[1:] != words[:-1]
    rows, keys = records[first, :width], _column(records, width, ">i8")[first]
    new = (keys > 0) & ~_subsumed(space, rows, keys)
    return rows[new], keys[new]


def _near(records: Array, heads: range, seen: Iterable[Path]) -> Iterator[Array]:
    """Yield the visited states in the files `seen` that may equal or subsume one of `records`.

    Each is a row with the key 0.  A bitmap of the hashed first bytes of `records` filters out most
    rows much faster than a comparison would; it lets a few false positives through.
    """
    shift = np.uint32(max(0, len(heads).bit_length() - (16 * len(records)).bit_length()))
    marks = np.zeros((len(heads) >> int(shift)) + 1, bool)
    marks[_heads(records) - np.uint32(heads.start) >> shift] = True
    for path in seen:
        for rows in _blocks(path, records.shape[1] - _KEY, heads):
            near = rows[marks[_heads(rows) - np.uint32(heads.start) >> shift]]
            yield np.hstack((near, np.zeros((len(near), _KEY), np.uint8)))


def _subsumed(space: Space, rows: Array, keys: Array) -> Array:
    """Return for each sorted row whether an earlier state subsumes it (see `Space.richer`)."""
    body = rows.shape[1] - 2
    tails = _column(rows, body, "<u2").astype(np.int64)
    pairs = [
        tail << 16 | richer >> 8 * body
        for tail in np.flatnonzero(np.bincount(tails)).tolist()
        for richer in space.richer(tail << 8 * body)
    ]
    found, bodies = np.zeros(len(rows), bool), _words(rows[:, :body])
    for distance in range(1, len(rows) if pairs else 0):
        near = np.flatnonzero(bodies[distance:] == bodies[:-distance])
        if not len(near):
            break
        for one, other in ((near, near + distance), (near + distance, near)):
            is_richer = np.isin(tails[one] << 16 | tails[other], pairs)
            found[one[is_richer & (keys[other] < keys[one])]] = True
    return found
