"""Merges the histories of several clients by timestamp if they were concatenated in one file.

Normally the order of the events in the file counts, since clocks can be wrong.  But a file may
consist of parts that share no process, one of which begins before another ended.  These parts were
recorded at the same time and written one after the other, so only the clock shows their order.  In
other files, a time that goes back may come from a wrong clock, or from clients that wrote through a
buffer; the verdict then has a note.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby, pairwise
from typing import Any

from comitia.history.operation import Event

_JITTER_NS = 1_000_000
"""How far timestamps may go back, because a thread reads the clock before it writes its event."""


def merged_order(events: Sequence[Event]) -> list[int] | None:
    """Return the events' indexes, sorted by time, if the file concatenates several histories.

    Returns None if the events should stay in the order of the file.
    """
    known = _times(events)
    if len(known) < len(events) or not _in_parts(events, known):
        return None
    order: list[int] = []
    for _, same in groupby(sorted(range(len(known)), key=known.__getitem__), known.__getitem__):
        order.extend(_order_ties(events, list(same)))
    return order


def first_time_reversal(events: Sequence[Event]) -> int | None:
    """Return the index of the first event whose time goes back by more than jitter, or None."""
    times = _times(events)
    if len(times) < len(events) or not times:
        return None
    least = min(_JITTER_NS, (max(times) - min(times)) // 100)
    backwards = (n for n, (a, b) in enumerate(pairwise(times), 1) if a - b > least)
    return next(backwards, None)


def first_name_collision(events: Sequence[Event]) -> int | None:
    """Return the index of the first event at which one process's time jumps far back, or None.

    This happens when the files of several machines are concatenated and their clients share a name.
    Neither the order of the file nor the clock then shows what happened.  A correction of the clock
    causes a smaller jump.
    """
    times = _times(events)
    if len(times) < len(events) or not times:
        return None
    most = max(_JITTER_NS, (max(times) - min(times)) // 10)
    last: dict[Any, int] = {}
    for n, (event, time) in enumerate(zip(events, times, strict=True)):
        if event.type != "info" and last.get(event.process, time) - time > most:
            return n
        last[event.process] = time
    return None


def _times(events: Sequence[Event]) -> list[int]:
    return [event.time_ns for event in events if event.time_ns is not None]


def _in_parts(events: Sequence[Event], times: Sequence[int]) -> bool:
    """Return whether `events` look like several clients' histories, concatenated.

    They do if the timestamps jump back at a point where no earlier process appears again.
    """
    last = {event.process: n for n, event in enumerate(events)}
    reach, latest = 0, times[0] if times else 0
    for n, event in enumerate(events):
        if n > reach and times[n] < latest:
            return True
        reach = max(reach, last[event.process])
        latest = max(latest, times[n])
    return False


def _order_ties(events: Sequence[Event], same: list[int]) -> list[int]:
    """Return the indexes `same`, of events with equal timestamps, with the calls moved first.

    So such operations count as concurrent.  The events of one process keep their order.
    """
    seen: set[Any] = set()
    calls: list[int] = []
    others: list[int] = []
    for n in same:
        early = events[n].type == "invoke" and events[n].process not in seen
        seen.add(events[n].process)
        (calls if early else others).append(n)
    return calls + others
