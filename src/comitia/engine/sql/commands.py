"""What the SQL state machine and the conversion ask of a database's files.

The checksum of a database's position covers the encoded commands, so they must never change.
"""

from __future__ import annotations

from typing import Final, NamedTuple, TypeAlias

import msgspec

from comitia.engine.pages.entries import Header


class ApplyPiece(msgspec.Struct, array_like=True, tag=16):
    """Apply a piece of an entry."""

    header: Header
    data: bytes
    rows: bytes = b""
    """In a conversion: the digest of the rows in the adopted file."""


class DiscardPieces(msgspec.Struct, array_like=True, tag=17):
    """Forget an unfinished entry."""


class Remove(msgspec.Struct, array_like=True, tag=18):
    """Remove the database."""


FileCommand: TypeAlias = ApplyPiece | DiscardPieces | Remove

_decoder: Final[msgspec.msgpack.Decoder[FileCommand]] = msgspec.msgpack.Decoder(FileCommand)
decode: Final = _decoder.decode


def is_legacy(payload: bytes) -> bool:
    """Return whether `payload` is one of `legacy.messages`: a short array with a smaller tag."""
    return payload[1] < 16


WRITE_BACK: Final = "write back"
"""A request to bring the main file up to date."""
MEASURE: Final = "measure"
"""A request for the bytes of a database that awaits its conversion."""
EXAMINE: Final = "examine"
"""A request for this member's `Vote`."""
CONVERT: Final = "convert"
"""A request for that vote, and then the pieces of an entry with this member's whole file."""


class Vote(NamedTuple):
    """What a member has found in its file of a database that awaits its conversion."""

    rows: bytes
    """The digest of the rows."""
    sound: bool
    """Whether the file passes SQLite's integrity check."""
