"""Hides the fields of hashes that have expired, but are not removed yet.

Each batch begins by removing expired fields, like expired keys: a limited number, in the same order
on all members (`Keyspace.remove_expired_fields`).  So commands meet one only after many have
expired together.  A read must then skip it without changing anything, and a write removes those
that it names.  As in Redis, the key exists until its last field is removed.
"""

from __future__ import annotations

from collections.abc import Iterable

from comitia.machines.redis.keyspace import Keyspace
from comitia.machines.redis.types.hashes import Hash, first_field_deadline


def has_expired(db: Keyspace, fields: Hash, name: bytes) -> bool:
    """Return whether the field `name` is past its deadline."""
    deadline_ms = fields.deadline(name)
    return deadline_ms is not None and db.passed(deadline_ms)


def unexpired(db: Keyspace, fields: Hash, names: Iterable[bytes] | None = None) -> Hash:
    """Return a hash for reading only, in which no expired field is found among `names`.

    It may lack the fields that are not named.  Without `names`, all fields count as named.
    """
    first_ms = first_field_deadline(fields)
    if first_ms is None or not db.passed(first_ms):
        return fields
    rest = Hash()
    for name in fields.names() if names is None else names:
        if (value := fields.get(name)) is not None and not has_expired(db, fields, name):
            rest.put(name, value)
            if (deadline_ms := fields.deadline(name)) is not None:
                rest.expire(name, deadline_ms)
    return rest


def look_to_read(db: Keyspace, key: bytes, names: Iterable[bytes] | None = None) -> Hash | None:
    """Return the hash at `key` as `unexpired` does, or None.  Raises CommandError."""
    fields = db.look(key, Hash)
    return fields if fields is None or fields.deadlines is None else unexpired(db, fields, names)


def look_to_write(db: Keyspace, key: bytes, names: Iterable[bytes]) -> Hash | None:
    """Remove the expired fields among `names`, and return `db.look(key, Hash)`."""
    fields = db.look(key, Hash)
    if fields is None or fields.deadlines is None:
        return fields
    if expired := [name for name in names if has_expired(db, fields, name)]:
        db.remove_fields(key, expired)
        return db.look(key, Hash)
    return fields
