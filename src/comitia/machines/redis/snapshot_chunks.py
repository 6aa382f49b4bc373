"""Encodes Redis keys as snapshot chunks, and decodes them; one chunk takes a few milliseconds.

A chunk holds keys of one shard.  A string is never split.  A large container, such as a hash, is
split by `Container.pieces` over several chunks.  Chunks and their keys have the order of the shard,
so a restored shard has its keys in the same order.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from comitia.machines.redis.types.value_base import KINDS, Container, Value
from comitia.machines.snapshot_chunks import as_chunk

CHUNK = 1 << 20
"""The approximate limit of a chunk in bytes, unless a single string is longer."""

Values = dict[bytes, Value]
Deadlines = dict[bytes, int]


class KeyChunk(msgspec.Struct, array_like=True, gc=False):
    """A snapshot chunk: some keys of one shard, with their values and their expiry times in ms."""

    values: dict[bytes, bytes | tuple[str, Any]]
    """By key: a string, or the kind of a container and one piece of it."""
    deadlines: dict[bytes, int]
    number: int = 0
    """The number of the database."""


decode = msgspec.msgpack.Decoder(KeyChunk).decode


def encode_shard(values: Values, deadlines: Deadlines, number: int) -> Iterator[bytes]:
    """Encode one shard of the database `number` as snapshot chunks, and yield them.

    A shard usually fits into one chunk; an empty shard gives none.
    """
    if not values:
        return
    if set(map(type, values.values())) == {bytes} and sum(map(len, values.values())) <= CHUNK:
        yield _encoded(values, deadlines, number)
        return
    part: dict[bytes, Any] = {}
    size = 0
    for key, value in values.items():
        for held in _held(value):
            if key in part or size > CHUNK:
                yield _encoded(part, deadlines, number)
                part, size = {}, 0
            part[key] = held
            size += len(key) + len(held if isinstance(held, bytes) else held[1])
    yield _encoded(part, deadlines, number)


def _held(value: Value) -> Iterator[bytes | tuple[str, msgspec.Raw]]:
    if isinstance(value, bytes):
        yield value
    else:
        for piece in value.pieces():
            yield value.kind, msgspec.Raw(as_chunk(piece))


def _encoded(part: dict[bytes, Any], deadlines: Deadlines, number: int) -> bytes:
    if deadlines:
        deadlines = {key: deadlines[key] for key in part if key in deadlines}
    # Members that know only one database neither read nor expect a number.
    return as_chunk((part, deadlines, number) if number else (part, deadlines))


def load_entry(values: Values, key: bytes, held: bytes | tuple[str, Any]) -> None:
    """Add one key from a snapshot chunk to `values`, the dict of its shard.

    `held` is a string value, or a pair (type name, some elements) that extends a container such as
    a hash.  Raises LookupError for an unknown type name, and the errors of `Container.add`.
    """
    if isinstance(held, bytes):
        values[key] = held
        return
    kind, piece = held
    container = values.get(key)
    if container is None:
        container = values[key] = KINDS[kind]()
    assert isinstance(container, Container)
    container.add(piece)
