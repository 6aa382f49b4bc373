"""Reads the JSON of clients strictly, and joins pieces of JSON without parsing them again."""

from __future__ import annotations

from array import array
from itertools import accumulate
from typing import Any, Final

import msgspec

from comitia.wire.couchdb.errors import bad_request

MAX_DEPTH: Final = 128
"""The deepest nesting, which is far from Python's limit for recursion on any member."""

_NOT_STRUCTURE: Final = bytes(set(range(256)) - set(b'"[]{}'))
_STEPS: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")

to_json = msgspec.json.encode


def parse_json(text: bytes, expected: Any = Any, checks_depth: bool = True) -> Any:
    """Return the value of `text`, which must have the type `expected`.  Raises CouchError.

    Unlike the standard library, this refuses NaN, 1e999 and lone surrogates.
    """
    try:
        value = msgspec.json.decode(text, type=expected)
    except msgspec.ValidationError as error:
        raise bad_request(f"unexpected JSON: {error}") from None
    except (msgspec.DecodeError, ValueError, RecursionError):
        raise bad_request("invalid UTF-8 JSON") from None
    if checks_depth and sum(map(text.count, b"[{")) > MAX_DEPTH and _depth(text) > MAX_DEPTH:
        raise bad_request(f"JSON may be nested {MAX_DEPTH} levels deep")
    return value


def _depth(text: bytes) -> int:
    """Return the nesting of valid JSON, without a step of the interpreter for each value."""
    structure = text.replace(b"\\\\", b"").replace(b'\\"', b"").translate(_STEPS, _NOT_STRUCTURE)
    outside_strings = b"".join(structure.replace(b'""', b"").split(b'"')[::2])
    return max(accumulate(array("b", outside_strings)), default=0)


def join_objects(*objects: bytes) -> bytes:
    """Return one object with the members of all `objects`, which are results of `to_json`."""
    return b"{%b}" % b",".join([each[1:-1] for each in objects if len(each) > 2])
