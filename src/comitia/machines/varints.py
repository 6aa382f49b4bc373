"""The numbers and fields of protobuf, for machines that store their records as clients get them."""

from __future__ import annotations

from functools import lru_cache

MASK = (1 << 64) - 1


@lru_cache(4096)  # sizes, versions, leases and the high bits of revisions recur
def varint(value: int) -> bytes:
    """Return `value` in groups of seven bits; a negative one takes ten bytes."""
    if 0 <= value < 0x80:
        return b"%c" % value
    return b"%c%b" % (value & 0x7F | 0x80, varint((value & MASK) >> 7))


def read_varint(data: bytes | memoryview, at: int) -> tuple[int, int]:
    """Return the unsigned number that begins `at` this place, and the place behind it.

    Raises IndexError if the number does not end within `data`, or within ten bytes.
    """
    if (value := data[at]) < 0x80:
        return value, at + 1
    if (byte := data[at + 1]) < 0x80:
        return value - 0x80 + (byte << 7), at + 2
    value, shift, at = value - 0x80 + ((byte - 0x80) << 7), 14, at + 2
    while (byte := data[at]) > 0x7F:
        value += (byte - 0x80) << shift
        shift += 7
        at += 1
        if shift > 63:
            raise IndexError("a number of more than ten bytes")
    return (value + (byte << shift)) & MASK, at + 1


def signed(value: int) -> int:
    """Return the int64 that has the bits of `value`."""
    return value - (1 << 64) if value >> 63 else value


def number(field: int, value: int) -> bytes:
    """Return a field with a number or a truth; nothing for zero, which readers assume."""
    return varint(field << 3) + varint(value) if value else b""


def delimited(field: int, value: bytes) -> bytes:
    """Return a field with bytes, text or a message."""
    return varint(field << 3 | 2) + varint(len(value)) + value
