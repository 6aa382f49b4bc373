"""Puts, deletions and transactions.  Everything is checked before anything changes: no undo."""

from __future__ import annotations

from collections.abc import Container, Iterator

from comitia.machines.etcd import errors, ranges
from comitia.machines.etcd.errors import Refused
from comitia.machines.etcd.records import Record, key_of, listed, numbers_of, value_of
from comitia.machines.etcd.requests import Compare, Delete, Operation, Put, Range, Txn
from comitia.machines.etcd.store import Store, within
from comitia.machines.varints import delimited, number

MOST_OPERATIONS = 128
EQUAL, GREATER, LESS, NOT_EQUAL = range(4)
VERSION, CREATE, MOD, VALUE, LEASE = range(5)

Step = Range | Put | Delete
Plan = tuple[bool, list["Step | Plan"]]
"""Whether the comparisons of a transaction hold, and the steps of the branch that this selects."""


# -- faults of the request itself --


def validate_put(request: Put) -> None:
    """Raise Refused if `request` is wrong whatever the store holds."""
    if not request.key:
        raise Refused(errors.EMPTY_KEY)
    if request.ignore_value and request.value:
        raise Refused(errors.VALUE_PROVIDED)
    if request.ignore_lease and request.lease:
        raise Refused(errors.LEASE_PROVIDED)


def validate(request: Txn) -> None:
    """Raise Refused if `request` is wrong whatever the store holds."""
    _validate(request, MOST_OPERATIONS)
    for branch in (request.success, request.failure):
        if len(branch) > 1 or (branch and branch[0].request_txn):
            _writes(branch)


def _validate(request: Txn, most: int) -> None:
    size = max(len(request.compare), len(request.success), len(request.failure))
    if size > most:
        raise Refused(errors.TOO_MANY_OPERATIONS)
    if not all(each.key for each in request.compare):
        raise Refused(errors.EMPTY_KEY)
    for operation in (*request.success, *request.failure):
        match operation.request:
            case Range() as step:
                ranges.validate(step)
            case Put() as step:
                validate_put(step)
            case Delete(key=b""):
                raise Refused(errors.EMPTY_KEY)
            case Txn() as inner:
                _validate(inner, most - size)
            case None:
                raise Refused(errors.KEY_NOT_FOUND)


def _writes(branch: list[Operation]) -> tuple[set[bytes], list[Delete]]:
    """Return the keys that `branch` may put, and its deletions.

    Raises Refused if it may write a key twice: a revision has at most one event for each key.
    """
    puts: set[bytes] = set()
    deletes: list[Delete] = []
    for operation in branch:
        keys: set[bytes] = set()
        spans: list[Delete] = []
        match operation.request:
            case Put(key=key):
                keys = {key}
            case Delete() as step:
                spans = [step]
            case Txn() as inner:  # only one of its branches runs, so they may overlap
                then, otherwise = _writes(inner.success), _writes(inner.failure)
                keys, spans = then[0] | otherwise[0], then[1] + otherwise[1]
        if not puts.isdisjoint(keys) or _meet(keys, deletes) or _meet(puts, spans):
            raise Refused(errors.DUPLICATE_KEY)
        puts |= keys
        deletes += spans
    return puts, deletes


def _meet(keys: set[bytes], deletes: list[Delete]) -> bool:
    return any(within(key, each.key, each.range_end) for each in deletes for key in keys)


def parts(request: Txn) -> Iterator[Step | Compare]:
    """Yield all comparisons and steps of `request`, in both branches and at any depth."""
    yield from request.compare
    for operation in (*request.success, *request.failure):
        if isinstance(step := operation.request, Txn):
            yield from parts(step)
        elif step is not None:
            yield step


# -- decisions, all of which see the store before the transaction --


def plan(store: Store, leases: Container[int], request: Txn) -> Plan:
    """Return the steps that `request` takes.  Raises Refused if any of them would fail."""
    made = _plan(store, request)
    steps = list(_steps(made))
    for step in steps:
        if isinstance(step, Put):
            _check_key(store, step)
            _check_lease(leases, step)
    for step in steps:
        if isinstance(step, Range):
            store.check(step.revision)
    return made


def _plan(store: Store, request: Txn) -> Plan:
    holds = all(_holds(store, each) for each in request.compare)
    steps = [each.request for each in (request.success if holds else request.failure)]
    return holds, [_plan(store, s) if isinstance(s, Txn) else s for s in steps if s is not None]


def _steps(made: Plan) -> Iterator[Step]:
    for step in made[1]:
        if isinstance(step, tuple):
            yield from _steps(step)
        else:
            yield step


def _holds(store: Store, compare: Compare) -> bool:
    records = list(store.records(compare.key, compare.range_end))
    if not records:  # a missing key has zeros, and no value to compare
        return compare.target != VALUE and _compares(compare, None)
    return all(_compares(compare, each) for each in records)


def _compares(compare: Compare, record: Record | None) -> bool:
    if record is not None and compare.target == VALUE:
        value = value_of(record)
        sign = (value > compare.value) - (value < compare.value)
    else:
        create, mod, version, lease, _ = numbers_of(record) if record else (0, 0, 0, 0, 0)
        sign = {
            VERSION: version - compare.version,
            CREATE: create - compare.create_revision,
            MOD: mod - compare.mod_revision,
            LEASE: lease - compare.lease,
        }.get(compare.target, 0)
    results = {EQUAL: sign == 0, GREATER: sign > 0, LESS: sign < 0, NOT_EQUAL: sign != 0}
    return results.get(compare.result, True)


def check_put(store: Store, leases: Container[int], request: Put) -> None:
    """Raise Refused if a put outside a transaction would fail."""
    _check_lease(leases, request)
    _check_key(store, request)


def _check_lease(leases: Container[int], request: Put) -> None:
    if request.lease and request.lease not in leases:
        raise Refused(errors.LEASE_NOT_FOUND)


def _check_key(store: Store, request: Put) -> None:
    if (request.ignore_value or request.ignore_lease) and request.key not in store.live:
        raise Refused(errors.KEY_NOT_FOUND)


# -- changes; each function returns its response without the header --


def put(store: Store, request: Put) -> bytes:
    """Execute a put that was checked."""
    key = request.key
    value = value_of(store.live[key]) if request.ignore_value else request.value
    lease = numbers_of(store.live[key])[3] if request.ignore_lease else request.lease
    before = store.put(key, value, lease)
    return delimited(2, before) if request.prev_kv and before else b""


def delete(store: Store, request: Delete) -> bytes:
    """Delete a range."""
    records = list(store.records(request.key, request.range_end))
    for each in records:
        store.delete(key_of(each))
    return number(2, len(records)) + (listed(3, records) if request.prev_kv else b"")


def execute(store: Store, made: Plan) -> bytes:
    """Take the steps of a transaction."""
    responses = []
    for step in made[1]:
        if isinstance(step, tuple):
            responses.append(delimited(4, delimited(1, b"") + execute(store, step)))
            continue
        if isinstance(step, Range):
            records, _, last = ranges.select(store, step)
            field, body = 1, listed(2, records) + last
        elif isinstance(step, Put):
            field, body = 2, put(store, step)
        else:
            field, body = 3, delete(store, step)
        responses.append(delimited(field, delimited(1, number(3, store.shown)) + body))
    return number(2, made[0]) + listed(3, responses)
