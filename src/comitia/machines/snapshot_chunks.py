"""The encoding of a snapshot's chunks, which every machine needs."""

from __future__ import annotations

import msgspec

_encode_into = msgspec.msgpack.Encoder().encode_into


def as_chunk(chunk: object) -> bytes:
    """Return `chunk` as MessagePack.  Raises MemoryError, after which a member can go on.

    msgspec's `encode` ends the process with SIGSEGV if it cannot enlarge its result.
    """
    buffer = bytearray()
    _encode_into(chunk, buffer)
    return bytes(buffer)
