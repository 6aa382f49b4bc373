"""Answers a `Range` request: selects, sorts and limits the records."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from typing import Any

from comitia.machines.etcd import errors
from comitia.machines.etcd.errors import Refused
from comitia.machines.etcd.records import (
    Record,
    key_of,
    mod_of,
    numbers_of,
    value_of,
    without_value,
)
from comitia.machines.etcd.requests import Range
from comitia.machines.etcd.store import Store
from comitia.machines.varints import number

ASCEND, DESCEND = 1, 2
_TARGETS: list[Callable[[Record], Any]] = [
    key_of,
    lambda each: numbers_of(each)[2],
    lambda each: numbers_of(each)[0],
    mod_of,
    value_of,
]
"""KEY, VERSION, CREATE, MOD and VALUE."""
_NEVER = 1 << 63


def validate(request: Range) -> None:
    """Raise Refused if `request` is wrong whatever the store holds."""
    if not request.key:
        raise Refused(errors.EMPTY_KEY)
    if not (0 <= request.sort_order <= DESCEND and 0 <= request.sort_target < len(_TARGETS)):
        raise Refused(errors.INVALID_SORT)


def select(store: Store, request: Range, page: int = _NEVER) -> tuple[list[Record], int, bytes]:
    """Return the records, the number that are still missing, and the last fields of the response.

    Records are only missing beyond `page`, and are those that follow by key.
    """
    key, end, revision = request.key, request.range_end, request.revision
    count = store.count(key, end, revision) if end else len([*store.records(key, end, revision)])
    if request.count_only:
        return [], 0, number(4, count)
    limit = request.limit if request.limit > 0 else _NEVER
    records = store.records(key, end, revision)
    filtered = (
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )
    if filtered or request.sort_target or request.sort_order == DESCEND:
        # Without an order or a filter, etcd sorts only the first keys.
        found = list(
            islice(records, count if filtered or request.sort_order else min(limit + 1, count))
        )
        if filtered:
            found = [each for each in found if _passes(request, each)]
        found.sort(key=_TARGETS[request.sort_target], reverse=request.sort_order == DESCEND)
        found, missing, more = found[:limit], 0, len(found) > limit
    else:
        found = list(islice(records, min(limit, page, count)))
        missing, more = min(limit, count) - len(found), count > limit
    if request.keys_only:
        found = list(map(without_value, found))
    return found, missing, number(3, more) + number(4, count)


def _passes(request: Range, record: Record) -> bool:
    create, mod, *_ = numbers_of(record)
    return request.min_mod_revision <= mod <= (
        request.max_mod_revision or _NEVER
    ) and request.min_create_revision <= create <= (request.max_create_revision or _NEVER)
