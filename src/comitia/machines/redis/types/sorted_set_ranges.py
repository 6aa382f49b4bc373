"""Ranges of sorted sets: by rank, by score, or by name if names are in order as well."""

from __future__ import annotations

from collections.abc import Callable
from math import inf, isnan, nextafter

from comitia.machines.redis.arguments import CommandError, integer, places
from comitia.machines.redis.types.doubles import loose
from comitia.machines.redis.types.score_index import ScoreIndex
from comitia.machines.reply import Failure

Range = Callable[[ScoreIndex], tuple[int, int]]
"""Returns the first position in an order and the one after the last; equal ones for
an empty range.
"""

_NO_SCORES = Failure("ERR min or max is not a float")
_NO_NAMES = Failure("ERR min or max not valid string range item")


def by_rank(low: bytes, high: bytes) -> Range:
    """Return the range of these ranks, negative ones counted from the end."""
    start, end = integer(low), integer(high)
    return lambda order: places(start, end, order.count)


def backwards(range_: Range) -> Range:
    """Return a range whose ranks are counted from the highest entry."""

    def found(order: ScoreIndex) -> tuple[int, int]:
        start, stop = range_(order)
        return order.count - stop, order.count - start

    return found


def by_score(low: bytes, high: bytes) -> Range:
    """Return the range of these scores; `(` before a score excludes it."""
    least, most = _score(low, above=False), _score(high, above=True)

    def found(order: ScoreIndex) -> tuple[int, int]:
        start = order.count if least is None else order.below((least,))
        stop = order.count if most is None else order.below((most,))
        return start, max(start, stop)

    return found


def _score(data: bytes, *, above: bool) -> float | None:
    """Return the bound such that entries before this end of a range have lower scores; None if all
    are before it.

    With `above` the end itself is before it, too.
    """
    open_ = data[:1] == b"("
    score = loose(data[open_:])
    if isnan(score):
        raise CommandError(_NO_SCORES)
    if above == open_:
        return score
    return None if score == inf else nextafter(score, inf)


def by_name(low: bytes, high: bytes) -> Range:
    """Return the range of these names: `[a`, `(a` to exclude the end, `-` and `+` for all."""
    least, most = _name(low, above=False), _name(high, above=True)

    def found(order: ScoreIndex) -> tuple[int, int]:
        start = order.count if least is None else order.before(least)
        stop = order.count if most is None else order.before(most)
        return start, max(start, stop)

    return found


def _name(data: bytes, *, above: bool) -> bytes | None:
    """Return the bound such that entries before this end have lower names; None if all
    are before it.
    """
    match data[:1]:
        case b"-" if len(data) == 1:
            return b""
        case b"+" if len(data) == 1:
            return None
        case b"[":
            return data[1:] + b"\0" * above  # the next possible name
        case b"(":
            return data[1:] + b"\0" * (not above)
    raise CommandError(_NO_NAMES)


def limited(start: int, stop: int, offset: int, count: int, *, reverse: bool) -> tuple[int, int]:
    """Return the part of a range that LIMIT keeps: all of it for a negative count."""
    if offset < 0:
        return start, start
    if reverse:
        stop = max(stop - offset, start)
        return (start if count < 0 else max(start, stop - count)), stop
    start = min(start + offset, stop)
    return start, (stop if count < 0 else min(stop, start + count))
