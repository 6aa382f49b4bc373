"""The result of comparing the source of a migration with its target."""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

MAX_LISTED: Final = 10
"""A report for people names this many entries of each list."""


@dataclass
class Differences:
    """Keys, nodes and other entries by name, each with a remark that may be empty."""

    equal: int = 0
    missing: dict[str, str] = field(default_factory=dict)
    """The entries that only the source has."""
    different: dict[str, str] = field(default_factory=dict)
    extra: dict[str, str] = field(default_factory=dict)
    """The entries that only the target has."""

    def __bool__(self) -> bool:
        return bool(self.missing or self.different or self.extra)

    def fail_a_copy(self, first: bool) -> bool:
        """Return whether a copy that ends with these differences has failed.

        A `first` copy may join other data.  After a repeated one, an entry that only the target has
        may be one that a client has deleted at the source since.
        """
        return bool(self.missing or self.different or (self.extra and not first))

    def without(self, names: Container[str]) -> Differences:
        """Return a copy that does not list `names` as missing or different."""
        missing, different = (
            {name: remark for name, remark in entries.items() if name not in names}
            for entries in (self.missing, self.different)
        )
        return Differences(self.equal, missing, different, self.extra)

    def lines(self) -> Iterator[str]:
        """Yield a report for people."""
        yield from listing("missing in the target", self.missing)
        yield from listing("different in the target", self.different)
        yield from listing("only in the target", self.extra)


def listing(title: str, entries: Mapping[str, str]) -> Iterator[str]:
    """Yield the number of `entries`, and the first ones with their remarks."""
    if entries:
        yield f"{title}: {len(entries):,}"
    for name, remark in islice(entries.items(), MAX_LISTED):
        yield f"  {name}: {remark}" if remark else f"  {name}"
    if len(entries) > MAX_LISTED:
        yield f"  ... and {len(entries) - MAX_LISTED:,} more (-o json lists all)"


def key_name(key: bytes, database: int = 0) -> str:
    """Return the name of a key of Redis or etcd in reports."""
    return f"key {repr(key)[1:]}" + f" of database {database}" * bool(database)
