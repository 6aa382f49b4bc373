"""How Redis keys are laid out in a `Store`.

Each database has a prefix of four bytes.  So SWAPDB exchanges two prefixes, and FLUSHDB takes a new
one.  Under the prefix there are two kinds of rows:

    prefix "k" CRC-32 key     ->  `Row`
    prefix "d" deadline key   ->  nothing: an index of the keys that expire, soonest first

The name of a key's row is its *address*.  The CRC-32 in it is the cursor of SCAN.  Members may
choose different prefixes, so neither a reply nor a digest may depend on one.
"""

from __future__ import annotations

from struct import Struct
from typing import Final, TypeVar
from zlib import crc32

import msgspec

from comitia.machines.file_owner import FileDamaged
from comitia.machines.redis.types.value_base import KINDS, Container
from comitia.machines.snapshot_chunks import as_chunk

T = TypeVar("T")

PREFIX: Final = 4
"""The length of a prefix."""
KEY_AT: Final = PREFIX + 5
"""Where the key begins in an address."""
CURSORS: Final = 1 << 32
EARLIEST: Final = -(1 << 64)
"""A time before every deadline; the index counts from it, so that bytes sort as the numbers do."""

_head = Struct(">4scI").pack


class Row(msgspec.Struct, array_like=True, gc=False):
    """A key's deadline and value, as they are stored."""

    deadline: int | None
    weight: int
    """What the key adds to the size of its database."""
    value: bytes | tuple[str, list[msgspec.Raw]] | None
    """A string, or the kind and the pieces of a container; None if the container is in memory."""


class RowHead(msgspec.Struct, array_like=True, gc=False):
    """The beginning of a `Row`, for scans that need no value."""

    deadline: int | None


ROWS: Final = msgspec.msgpack.Decoder(Row)
HEADS: Final = msgspec.msgpack.Decoder(RowHead)


def address_of(prefix: bytes, key: bytes) -> bytes:
    """Return the name of the row of `key`."""
    return _head(prefix, b"k", crc32(key)) + key


def key_range(prefix: bytes, cursor: int = 0) -> tuple[bytes, bytes]:
    """Return the beginning and the end of the addresses from `cursor` on."""
    return _head(prefix, b"k", cursor), prefix + b"l"


def cursor_at(address: bytes) -> int:
    """Return the cursor from which a scan finds `address` first."""
    return int.from_bytes(address[PREFIX + 1 : KEY_AT])


def index_name(prefix: bytes, deadline: int, key: bytes) -> bytes:
    """Return the name of the row that lists `key` in the index of deadlines."""
    return b"%bd%b%b" % (prefix, (deadline - EARLIEST).to_bytes(9), key)


def index_range(prefix: bytes, deadline: int, key: bytes) -> tuple[bytes, bytes]:
    """Return the beginning and the end of the index of deadlines from (`deadline`, `key`) on."""
    return index_name(prefix, deadline, key), prefix + b"e"


def indexed(name: bytes) -> tuple[int, bytes]:
    """Return the deadline and the key that the row `name` of the index lists."""
    return int.from_bytes(name[PREFIX + 1 : PREFIX + 10]) + EARLIEST, name[PREFIX + 10 :]


def decode(decoder: msgspec.msgpack.Decoder[T], data: bytes) -> T:
    """Decode a row with `ROWS` or `HEADS`.  Raises FileDamaged."""
    try:
        return decoder.decode(data)
    except msgspec.DecodeError as error:
        raise FileDamaged(f"the store of Redis keys has a damaged row: {error}") from error


def pack(container: Container, most: int) -> tuple[str, list[msgspec.Raw]] | None:
    """Encode `container` for its row; return None if it takes more than `most` bytes."""
    pieces = []
    for piece in container.pieces():
        pieces.append(msgspec.Raw(as_chunk(piece)))
        if (most := most - len(pieces[-1])) < 0:
            return None
    return container.kind, pieces


def unpack(kind: str, pieces: list[msgspec.Raw]) -> Container:
    """Rebuild a container as a snapshot does, so that no command can tell it from the original."""
    container = KINDS[kind]()
    for piece in pieces:
        container.add(msgspec.msgpack.decode(piece))
    container.settle()
    return container
