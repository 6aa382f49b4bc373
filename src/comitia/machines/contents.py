"""The interface through which members compare the contents of a state machine.

The contents are the data themselves, not the commands that made them.  Their encoding is
*canonical*: it depends on the applied log alone, and not on restarts, snapshots, caches, the
version of Python or the C extension.  `comitia.service.contents` hashes and compares them.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple, Protocol, runtime_checkable
from zlib import crc32

Contents = Iterator[tuple[str, bytes] | None]
"""Yields the name of a part, such as a table, with some of that part's data or a hash of them.

A name may repeat; the order matters only among the items of one name.  One step takes about a
millisecond at most.  None means that the next item is not ready yet.  There should be no more than
a few thousand names.  If the iterator raises OSError or FileError, the member casts no vote.
"""


class ContentQuery(NamedTuple):
    """Says which contents a comparison wants, and how fast."""

    part: str = ""
    """Empty for all contents.  Otherwise a part in which the members differ: the machine then
    yields that part alone under finer names, such as keys, or nothing if it has none.
    """
    bytes_per_s: int = 16 << 20
    """How fast another thread or process may read files.  The caller paces the iterator itself."""


@runtime_checkable
class ContentSource(Protocol):
    """Optional interface for state machines whose contents the members compare."""

    @property
    def content_format(self) -> str:
        """Names the encoding of `contents`.  Members compare only if their formats are equal, so a
        release that changes the encoding must change this name.
        """

    def contents(self, query: ContentQuery) -> Contents | None:
        """Return the contents as they are at this call, or None if this member cannot tell now.

        The member reads the iterator while `apply` continues, perhaps beside a snapshot or another
        such iterator, and may drop it at any time.
        """


def bucket_of(key: bytes) -> str:
    """Return the name of the part for `key`, in a state machine without parts of its own."""
    return _BUCKETS[crc32(key) & 255]


_BUCKETS = [f"bucket {number}" for number in range(256)]


def printable(key: bytes) -> str:
    """Return the beginning of `key` in quotes, for the name of a part."""
    return repr(key[:100])[1:]
