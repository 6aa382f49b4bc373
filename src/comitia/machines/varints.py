"""The numbers and fields of protobuf, for machines that store their records as clients get them."""

from __future__ import annotations

MASK = (1 << 64) - 1
_SMALL = [bytes([each]) for each in range(128)]


def varint(value: int) -> bytes:
    """Return `value` in groups of seven bits; a negative one takes ten bytes."""
    if 0 <= value < 0x80:
        return _SMALL[value]
    if 0 < value < 1 << 21:  # most revisions and sizes, without a loop
        if value < 1 << 14:
            return b"%c%c" % (value & 0x7F | 0x80, value >> 7)
        return b"%c%c%c" % (value & 0x7F | 0x80, value >> 7 & 0x7F | 0x80, value >> 14)
    value &= MASK
    groups = []
    while value > 0x7F:
        groups.append(value & 0x7F | 0x80)
        value >>= 7
    groups.append(value)
    return bytes(groups)


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Return the unsigned number that begins `at` this place, and the place behind it.

    Raises IndexError if the number does not end within `data`, or within ten bytes.
    """
    value = shift = 0
    while (byte := data[at]) > 0x7F:
        value |= (byte & 0x7F) << shift
        shift += 7
        at += 1
        if shift > 63:
            raise IndexError("a number of more than ten bytes")
    return (value | byte << shift) & MASK, at + 1


def signed(value: int) -> int:
    """Return the int64 that has the bits of `value`."""
    return value - (1 << 64) if value >> 63 else value


def number(field: int, value: int) -> bytes:
    """Return a field with a number or a truth; nothing for zero, which readers assume."""
    return varint(field << 3) + varint(value) if value else b""


def delimited(field: int, value: bytes) -> bytes:
    """Return a field with bytes, text or a message."""
    return varint(field << 3 | 2) + varint(len(value)) + value
