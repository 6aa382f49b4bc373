"""Names a new revision as CouchDB does: by the MD5 of a term in Erlang's external format.

The same edit so gets the same name here and on a CouchDB, and replication finds no conflict.
"""

from __future__ import annotations

import struct
from base64 import b64decode
from collections.abc import Mapping
from hashlib import md5
from typing import Any

import msgspec

from comitia.wire.couchdb.documents import MD5_HEX, Attachment, Revision

_header = struct.Struct(">cI").pack
_ATOMS = {None: b"d\0\4null", True: b"d\0\4true", False: b"d\0\5false"}


def revision_hash(
    parent: Revision | None, deleted: bool, body: bytes, attachments: Mapping[str, Attachment]
) -> str:
    """Return the hash of the child of `parent` that has this content."""
    generation, ancestor = 0, b""
    if parent is not None:
        generation, hash = parent
        ancestor = bytes.fromhex(hash) if MD5_HEX.fullmatch(hash) else hash.encode()
    digests = [
        (name, each.content_type, b64decode(each.digest.removeprefix("md5-")))
        for name, each in reversed(list(attachments.items()))
    ]
    term = bytearray(b"\x83")
    _append(term, [deleted, generation, ancestor or 0, msgspec.json.decode(body), digests])
    return md5(term, usedforsecurity=False).hexdigest()


def _append(term: bytearray, value: Any) -> None:
    kind = type(value)
    if kind is str or kind is bytes:
        data = value.encode() if kind is str else value
        term += _header(b"m", len(data)) + data
    elif kind is int:
        term += _integer(value)
    elif kind is float:
        term += struct.pack(">cd", b"F", value)
    elif kind is dict:  # an object is a tuple that holds a list of pairs
        term += b"h\1"
        _append(term, list(value.items()))
    elif kind is tuple:
        term += b"h%c" % len(value)
        for item in value:
            _append(term, item)
    elif kind is not list:
        term += _ATOMS[value]
    elif not value:
        term += b"j"
    elif len(value) < 1 << 16 and all(type(item) is int and 0 <= item < 256 for item in value):
        term += struct.pack(">cH", b"k", len(value)) + bytes(value)  # Erlang's "string"
    else:
        term += _header(b"l", len(value))
        for item in value:
            _append(term, item)
        term += b"j"


def _integer(value: int) -> bytes:
    if 0 <= value < 256:
        return b"a%c" % value
    if -(1 << 31) <= value < 1 << 31:
        return struct.pack(">ci", b"b", value)
    size = (value.bit_length() + 7) // 8  # `MAX_DIGITS` keeps this below 256
    return b"n%c%c" % (size, value < 0) + abs(value).to_bytes(size, "little")
