"""Counts the values in MessagePack data without building them.

A value of one byte can take dozens in memory, and msgspec can limit only single arrays, but not the
product of nested ones.
"""

from __future__ import annotations

from typing import Final

_ARRAYS: Final = {0xDC: 2, 0xDD: 4}
_STRINGS: Final = {0xC4: 1, 0xC5: 2, 0xC6: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4}
"""By first byte, the width of the length that follows it."""
_SHORT_ARRAYS: Final = range(0x90, 0xA0)
_SCALARS: Final = {
    **dict.fromkeys((*range(0x80), *range(0xE0, 0x100), 0xC0, 0xC2, 0xC3), 0),
    **{0xA0 + length: length for length in range(32)},
    **dict(zip(range(0xCA, 0xD4), (4, 8, 1, 2, 4, 8, 1, 2, 4, 8), strict=True)),
}
"""By first byte, how many bytes follow it."""


def check_value_count(data: bytes, limit: int) -> int:
    """Return the number of values in `data`.

    Raises ValueError if it has more than `limit`, or a map or an extension type.
    """
    position, visited, announced = 0, 0, 1
    while visited < announced and position < len(data):
        first = data[position]
        position += 1
        visited += 1
        if first in _SCALARS:
            position += _SCALARS[first]
        elif first in _SHORT_ARRAYS:
            announced += first - _SHORT_ARRAYS.start
        elif width := _STRINGS.get(first):
            position += width + int.from_bytes(data[position : position + width])
        elif width := _ARRAYS.get(first):
            announced += int.from_bytes(data[position : position + width])
            position += width
        else:
            raise ValueError(f"no record has a value of type {first:#x}")
        if announced > limit:
            raise ValueError(f"more than {limit} values")
    return announced
