"""One version of a key, stored as the `KeyValue` message that clients get: replies only copy it.

The fields come in the order key, create_revision, mod_revision, version, lease, value.  The record
of a deletion has only key and mod_revision, as in etcd's events.
"""

from __future__ import annotations

from collections.abc import Iterable

from comitia.machines.varints import read_varint, signed, varint

Record = bytes
_CREATE, _LEASE = 0x10, 0x30


def record(key: bytes, create: int, mod: int, version: int, lease: int, value: bytes) -> Record:
    """Return the record of a key that exists."""
    return b"\n%b%b\x10%b\x18%b %b%b%b%b" % (
        varint(len(key)),
        key,
        varint(create),
        varint(mod),
        varint(version),
        b"0" + varint(lease) if lease else b"",
        b"*" + varint(len(value)) if value else b"",
        value,
    )


def following(before: Record, mod: int, lease: int, value: bytes) -> tuple[Record, int]:
    """Return the next record of a key that exists, and the lease that the key had before."""
    at = _behind_key(before) + 1
    while before[at] > 0x7F:
        at += 1
    same = before[: at + 2]  # the key, create_revision, and the tag of mod_revision
    at += 2
    while before[at] > 0x7F:
        at += 1
    version, at = read_varint(before, at + 2)
    held = signed(read_varint(before, at + 1)[0]) if before[at : at + 1] == b"0" else 0
    return b"%b%b %b%b%b%b" % (
        same,
        varint(mod),
        varint(version + 1),
        b"0" + varint(lease) if lease else b"",
        b"*" + varint(len(value)) if value else b"",
        value,
    ), held


def deletion(key: bytes, mod: int) -> Record:
    """Return the record of a key that was deleted at revision `mod`."""
    return b"\n%b%b\x18%b" % (varint(len(key)), key, varint(mod))


def _behind_key(of: Record) -> int:
    return of[1] + 2 if of[1] < 0x80 else sum(read_varint(of, 1))


def key_of(of: Record) -> bytes:
    """Return the key."""
    size, at = (of[1], 2) if of[1] < 0x80 else read_varint(of, 1)
    return of[at : at + size]


def is_deletion(of: Record) -> bool:
    """Return whether the record marks a deletion."""
    return of[_behind_key(of)] != _CREATE


def mod_of(of: Record) -> int:
    """Return the revision that wrote the record."""
    at = _behind_key(of)
    if of[at] == _CREATE:
        at += 1
        while of[at] > 0x7F:
            at += 1
        at += 1
    return read_varint(of, at + 1)[0]


def numbers_of(of: Record) -> tuple[int, int, int, int, int]:
    """Return create_revision, mod_revision, version, lease, and the place of the value's field."""
    create, at = read_varint(of, _behind_key(of) + 1)
    mod, at = read_varint(of, at + 1)
    version, at = read_varint(of, at + 1)
    if at == len(of) or of[at] != _LEASE:
        return create, mod, version, 0, at
    lease, at = read_varint(of, at + 1)
    return create, mod, version, signed(lease), at


def value_of(of: Record) -> bytes:
    """Return the value."""
    at = numbers_of(of)[4]
    return of[read_varint(of, at + 1)[1] :] if at < len(of) else b""


def without_value(of: Record) -> Record:
    """Return the record as `keys_only` shows it."""
    return of[: numbers_of(of)[4]]


def listed(field: int, records: Iterable[Record]) -> bytes:
    """Return `records` as a repeated field of a message."""
    tag = field << 3 | 2
    return b"".join([b"%c%b%b" % (tag, varint(len(each)), each) for each in records])
