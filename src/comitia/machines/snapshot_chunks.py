"""Encodes one chunk of a state machine's snapshot, without crashing if memory runs out."""

from __future__ import annotations

import msgspec

_encode_into = msgspec.msgpack.Encoder().encode_into


def as_chunk(chunk: object) -> bytes:
    """Return `chunk` as MessagePack.  Raises MemoryError, which a member survives.

    msgspec's plain `encode` would end the process with SIGSEGV if it cannot enlarge its buffer.
    """
    buffer = bytearray()
    _encode_into(chunk, buffer)
    return bytes(buffer)
