"""The history of locks and elections, and the one rule that it must keep.

Each holder has a token.  A holder with a higher token begins only after every holder with a lower
one has ended.  This rule excludes two holders at a time, and tokens that go back.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import groupby

import msgspec


class HoldInterval(msgspec.Struct):
    """One client's knowledge of a holder, which may be the client itself."""

    name: str
    owner: str
    """Empty if the client could not learn it."""
    token: int
    since_s: float
    """The owner began to hold the lock at this time, or earlier."""
    until_s: float
    """The owner had not lost the lock before this time."""


def find_violations(tenures: Iterable[HoldInterval]) -> Iterator[str]:
    """Yield a sentence for each breach of the rule."""
    ordered = sorted(tenures, key=lambda tenure: (tenure.name, tenure.token))
    for name, of_lock in groupby(ordered, lambda tenure: tenure.name):
        last: HoldInterval | None = None  # of all lower tokens, the one that was held longest
        for token, group in groupby(of_lock, lambda tenure: tenure.token):
            same = list(group)
            if len(owners := sorted({tenure.owner for tenure in same} - {""})) > 1:
                yield f"{name}: {' and '.join(owners)} both had token {token}"
            first = min(same, key=lambda tenure: tenure.since_s)
            if last is not None and first.since_s < last.until_s:
                yield (
                    f"{name}: {first.owner} had token {token} {last.until_s - first.since_s:.3f} s "
                    f"before the time of {last.owner} with token {last.token} was over"
                )
            last = max([*same, last] if last else same, key=lambda tenure: tenure.until_s)
