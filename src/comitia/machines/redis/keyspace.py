"""The keys of one database: sharded, with deadlines, and with copy-on-write snapshots.

Keys are spread over `SHARDS` dictionaries by CRC-32.  A snapshot only keeps references to these
shards.  The first later write to a shard copies that shard, so the snapshot stays unchanged.
(Redis forks the whole process instead.)  The copy is shallow: a container, such as a hash, is
copied only when it is itself first written.

Expiry uses cluster time, which advances only when a batch of commands is applied.  A key whose
deadline has passed is invisible at once.  Expired keys are removed soon after, a limited number at
a time, and at the same log position on all members.

Each command is a function of a `Keyspace` and of its arguments.  String commands use `get`, `put`
and `update`.  Container commands read with `look`, and write like this:

    members = db.writable(key, Set)        # a new one if there is none
    members.put(member)
    db.wrote(key, members)                 # keeps it, or removes the key if it is empty now
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import blake2b
from typing import TYPE_CHECKING, TypeVar, cast
from zlib import crc32

from sortedcontainers import SortedList

from comitia.machines.redis import lazy_free, snapshot_chunks
from comitia.machines.redis.arguments import WRONG_TYPE, CommandError
from comitia.machines.redis.snapshot_chunks import Deadlines, KeyChunk, Values
from comitia.machines.redis.types.value_base import Container, Value
from comitia.machines.snapshot_chunks import as_chunk

if TYPE_CHECKING:
    from comitia.extension import Packed
    from comitia.machines.redis.databases import Databases
    from comitia.machines.reply import Reply

SHARDS = 1024
_MASK = SHARDS - 1

_NONE: Deadlines = {}
_NOTHING: Values = {}

C = TypeVar("C", bound=Container)


def memory_of(key: bytes, value: Value) -> int:
    """Return the approximate memory of a key and its value, in bytes."""
    size = len(value) + 33 if type(value) is bytes else cast(Container, value).size()
    return len(key) + 33 + size + 104  # the entry of the dictionary


class Keyspace:
    """One Redis database: its keys with their values and deadlines."""

    def __init__(self, databases: Databases, number: int) -> None:
        self.databases, self.number = databases, number
        """All databases, and the number of this one."""
        self.time_ms = databases.cluster.time_ms
        """The cluster time, which only batches advance: it determines which keys have expired."""
        self.now_ms = databases.cluster.time_ms
        """The time against which TTL replies are computed: that of the batch, or of the read."""
        self._listeners = databases.listeners
        self._frozen: dict[int, Values] = {}
        self._empty()

    def _empty(self) -> None:
        # A randomly chosen key is not in the processor's cache, so speed depends on how few objects
        # lead to it.  Before Python 3.14, the garbage collector also skips plain dictionaries of
        # bytes; scanning every key would block the service.
        self._shards: list[Values] = [{} for _ in range(SHARDS)]
        self._deadlines: dict[int, Deadlines] = {}  # only for shards that have any
        self._queue: SortedList[tuple[int, bytes]] = SortedList()  # deadlines, soonest first

    # -- reading: never changes anything, so that reads need no log --

    def get(self, key: bytes) -> bytes | None:
        """Return the string at `key`, or None.  Raises CommandError if it holds another type."""
        index = crc32(key) & _MASK
        value = self._shards[index].get(key)
        if type(value) is bytes and index not in self._deadlines:
            return value
        if value is None or self.expired(key):
            return None
        if type(value) is bytes:
            return value
        raise CommandError(WRONG_TYPE)

    def look(self, key: bytes, kind: type[C]) -> C | None:
        """Return the container at `key`, for reading only, or None.

        Raises CommandError if the key holds another type.
        """
        value = self.value(key)
        if value is None or type(value) is kind:
            return value
        raise CommandError(WRONG_TYPE)

    def value(self, key: bytes) -> Value | None:
        """Return the value of `key`, of any type, for reading only; or None."""
        index = crc32(key) & _MASK
        value = self._shards[index].get(key)
        if value is None or index not in self._deadlines:
            return value
        return None if self.expired(key) else value

    def values(self, entries: Iterable[Sequence[bytes]]) -> list[Value | None]:
        """Return the value for each of `entries`, which are commands of the form `GET key`."""
        shards, deadlines = self._shards, self._deadlines
        found: list[Value | None] = []
        for _, key in entries:
            index = crc32(key) & _MASK
            found.append(shards[index].get(key) if index not in deadlines else self.value(key))
        return found

    def deadline(self, key: bytes) -> int | None:
        """Return the expiry time of `key` in ms, or None if it has none."""
        return self._deadlines.get(crc32(key) & _MASK, _NONE).get(key)

    def expired(self, key: bytes) -> bool:
        """Return whether `key` is past its deadline but not yet removed."""
        deadline = self.deadline(key)
        return deadline is not None and deadline <= self.time_ms

    def passed(self, deadline_ms: int) -> bool:
        """Return whether the expiry time `deadline_ms` is at or before this keyspace's current
        time.
        """
        return deadline_ms <= self.time_ms

    def __len__(self) -> int:
        return sum(map(len, self._shards))

    @property
    def volatile_count(self) -> int:
        """The number of keys with a deadline."""
        return len(self._queue)

    def visible(self, index: int) -> list[bytes]:
        """Return the unexpired keys of shard `index`, in the order they were added."""
        if index not in self._deadlines:
            return list(self._shards[index])
        now, deadlines = self.time_ms, self._deadlines[index]
        return [key for key in self._shards[index] if deadlines.get(key, now + 1) > now]

    def volatile_keys(self, index: int) -> list[bytes]:
        """Return the keys of shard `index` that have a deadline."""
        return list(self._deadlines.get(index, _NONE))

    def soonest(self, count: int) -> list[bytes]:
        """Return the `count` keys with the earliest expiry times."""
        return [key for _, key in self._queue[:count]]

    def weigh(self, index: int) -> tuple[int, int]:
        """Return the estimated bytes of memory and the number of keys of shard `index`."""
        shard = self._shards[index]
        return sum([memory_of(key, value) for key, value in shard.items()]), len(shard)

    # -- writing --

    def put(self, key: bytes, value: Value) -> None:
        """Set `key` to `value`, and clear its expiry time.

        A mutable `value`, such as a list, is not copied, so the caller must not share it.
        """
        index = crc32(key) & _MASK
        shard = self._shards[index]
        if self._frozen and self._frozen.get(index) is shard:
            shard = self._unshare(index)
        shard[key] = value
        if index in self._deadlines:
            self._clear_deadline(key)
        if self._listeners:
            self._touch(key)

    def put_all(self, entries: Iterable[Sequence[bytes]]) -> None:
        """Execute a batch of `SET key value` commands; faster than calling `put` for each."""
        if self._listeners:
            for _, key, value in entries:
                self.put(key, value)
            return
        shards, deadlines, frozen = self._shards, self._deadlines, self._frozen
        for _, key, value in entries:
            index = crc32(key) & _MASK
            if frozen and frozen.get(index) is shards[index]:
                self._unshare(index)
            shards[index][key] = value
            if index in deadlines:
                self._clear_deadline(key)

    def execute(
        self,
        commands: Packed,
        start: int,
        stop: int,
        otherwise: Callable[[Sequence[Sequence[bytes]]], Sequence[Reply]],
    ) -> list[Reply]:
        """Execute `commands[start:stop]` in the C extension, and return their replies.

        The extension calls `otherwise` for the commands that it cannot execute itself.

        The extension accesses this keyspace's dicts directly: `extension/keys.h` reimplements the
        simple cases of the methods `value`, `put` and `remove`.
        """
        shards, deadlines, frozen = self._shards, self._deadlines, self._frozen
        return commands.execute(
            start, stop, shards, deadlines, frozen, self._listeners, self.time_ms, otherwise
        )

    def update(self, key: bytes, value: bytes) -> None:
        """Set `key` to the string `value`.

        The key keeps its expiry time, unless that time has already passed.
        """
        deadline = self.deadline(key)
        self.put(key, value)
        if deadline is not None and not self.passed(deadline):
            self._set_deadline(key, deadline)

    def writable(self, key: bytes, kind: type[C]) -> C:
        """Return the container of type `kind` (such as a hash) at `key`, so that the caller can
        change it.

        If the key is missing, return a new container that is not stored yet.  Call this only after
        the command's arguments are validated, and call `wrote` after changing the container.
        Raises CommandError if the key holds another type.
        """
        value = self.look(key, kind)
        if value is None:
            return kind()
        index = crc32(key) & _MASK
        if self._frozen and self._frozen.get(index, _NOTHING).get(key) is value:
            value = self._writable(index)[key] = value.copy()
        return value

    def wrote(self, key: bytes, value: Container) -> None:
        """Store the container `value` at `key` after a change, and notify the key listeners.

        If it is empty now, remove the key instead.  Call this after changing a result of
        `writable`.
        """
        if not value:
            self.remove(key)
            return
        index = crc32(key) & _MASK
        if self._shards[index].get(key) is not value:
            self.put(key, value)  # a new one: an expired key must leave no deadline behind
        elif self._listeners:
            self._touch(key)

    def take(self, key: bytes) -> Value | None:
        """Remove `key` and return its value, or None if it is missing.

        A value that a snapshot still uses is copied, so the caller may change the result.
        """
        value = self.value(key)
        if isinstance(value, Container):
            value = self.writable(key, type(value))
        self.remove(key)
        return value

    def remove(self, key: bytes) -> bool:
        """Remove `key`; return whether it existed and had not expired."""
        index = crc32(key) & _MASK
        if key not in self._shards[index]:
            return False
        was = not self.expired(key)
        del self._writable(index)[key]
        self._clear_deadline(key)
        if self._listeners:
            self._touch(key)
        return was

    def expire(self, key: bytes, deadline_ms: int) -> None:
        """Set the deadline of `key`, which must exist."""
        shard = self._writable(crc32(key) & _MASK)
        assert key in shard, "a deadline for a key that is not there"
        self._clear_deadline(key)
        self._set_deadline(key, deadline_ms)
        if self._listeners:
            self._touch(key)

    def persist(self, key: bytes) -> bool:
        """Remove the expiry time of `key`; return whether it had one.

        The key must not have expired.
        """
        self._writable(crc32(key) & _MASK)
        had = self._clear_deadline(key)
        if had and self._listeners:
            self._touch(key)
        return had

    def clear(self) -> None:
        """Remove every key."""
        for listener in self._listeners:
            listener.on_replace(self.number, lambda key: self.value(key) is not None)
        lazy_free.free_later(self._shards)
        self._empty()

    def swap(self, other: Keyspace) -> None:
        """Exchange all keys with `other`."""
        for listener in tuple(self._listeners):
            for db in (self, other):
                listener.on_replace(
                    db.number,
                    lambda key: self.value(key) is not None or other.value(key) is not None,
                )
        for name in ("_shards", "_deadlines", "_queue", "_frozen"):
            mine, theirs = getattr(self, name), getattr(other, name)
            setattr(self, name, theirs)
            setattr(other, name, mine)

    def _touch(self, key: bytes) -> None:
        for listener in self._listeners:
            listener.on_touch((self.number, key))

    def note(self, event: str, key: bytes) -> None:
        """Publish the keyspace notification `event`, such as `xgroup-create`, for the stream at
        `key`.

        It is published in addition to the regular notifications of the current command.
        """
        if self.databases.notifier is not None:
            self.databases.notifier.note(event, (self.number, key))

    # -- time --

    def advance(self, time_ms: int, most: int) -> int:
        """Set the keyspace's clock to `time_ms`, and remove up to `most` expired keys.

        Return the number of keys removed.
        """
        self.time_ms = self.now_ms = time_ms
        removed = 0
        while removed < most and self.next_deadline() <= time_ms:
            self.remove(self._queue[0][1])
            removed += 1
        return removed

    def next_deadline(self) -> float:
        """Return the earliest deadline of any key, in ms; infinity if there is none."""
        return self._queue[0][0] if self._queue else math.inf

    # The following methods change a shard that is already writable.

    def _set_deadline(self, key: bytes, deadline_ms: int) -> None:
        """Set the deadline of `key`, which must not have one."""
        self._deadlines.setdefault(crc32(key) & _MASK, {})[key] = deadline_ms
        self._queue.add((deadline_ms, key))

    def _clear_deadline(self, key: bytes) -> bool:
        """Remove the deadline of `key`; return whether it had one."""
        index = crc32(key) & _MASK
        deadlines = self._deadlines.get(index, _NONE)
        if key not in deadlines:
            return False
        self._queue.remove((deadlines.pop(key), key))
        if not deadlines:
            del self._deadlines[index]
        return True

    def _writable(self, index: int) -> Values:
        shard = self._shards[index]
        return self._unshare(index) if self._frozen.get(index) is shard else shard

    def _unshare(self, index: int) -> Values:
        if index in self._deadlines:
            self._deadlines[index] = self._deadlines[index].copy()
        shard = self._shards[index] = self._shards[index].copy()
        return shard

    # -- snapshots and digests

    def snapshot(self) -> Iterator[bytes]:
        """Return a copy-on-write snapshot of this database, in about one chunk per shard.

        Only one snapshot may be in progress at a time.
        """
        frozen = self._frozen = dict(enumerate(self._shards))
        return self._chunks(frozen, self._deadlines.copy())

    def _chunks(
        self, frozen: dict[int, Values], deadlines: dict[int, Deadlines]
    ) -> Iterator[bytes]:
        try:
            for index in range(SHARDS):
                yield from snapshot_chunks.encode_shard(
                    frozen[index], deadlines.get(index, _NONE), self.number
                )
                del frozen[index]
        finally:
            frozen.clear()  # an abandoned snapshot keeps no memory alive

    def restore(self, part: KeyChunk) -> None:
        """Add the keys of one snapshot chunk, with their values and expiry times.

        Raises LookupError for an unknown type of value; a damaged value may raise other errors.
        """
        for key, held in part.values.items():
            snapshot_chunks.load_entry(self._shards[crc32(key) & _MASK], key, held)
        for key, deadline_ms in part.deadlines.items():
            self._deadlines.setdefault(crc32(key) & _MASK, {})[key] = deadline_ms

    def restored(self) -> None:
        """Finish loading a snapshot: rebuild the indexes that the chunks do not contain."""
        for shard in self._shards:
            for value in shard.values():
                if isinstance(value, Container):
                    value.settle()
        self._queue = SortedList(
            (at, key) for shard in self._deadlines.values() for key, at in shard.items()
        )

    def digest(self) -> bytes:
        """Return a 32-byte hash of the keys, their order, their values and their deadlines."""
        if not self.databases.cluster.level:
            return self._first_digest()
        digest = blake2b(digest_size=32)
        for index, shard in enumerate(self._shards):
            for chunk in snapshot_chunks.encode_shard(
                shard, self._deadlines.get(index, _NONE), self.number
            ):
                digest.update(chunk)
        return digest.digest()

    def _first_digest(self) -> bytes:
        """Return a hash of the keyspace, computed by the algorithm of Comitia's first release.

        The result can be compared with the digests in that release's backups, and with those of
        members that still run it.
        """
        digest = blake2b(as_chunk(self.time_ms), digest_size=32)
        for index, shard in enumerate(self._shards):
            deadlines = self._deadlines.get(index, _NONE)
            digest.update(as_chunk((sorted(shard.items()), sorted(deadlines.items()))))
        return digest.digest()
