"""Writes the files that `etcdctl snapshot save` receives and `snapshot restore` reads.

Such a file is a bbolt database, followed by its SHA-256.  The bucket `key` holds every change since
the last compaction under its revision, and the bucket `lease` the leases.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterable, Iterator, Mapping
from io import BufferedRandom
from itertools import groupby
from typing import Final

from comitia.wire.etcd import bolt
from comitia.wire.etcd.messages import MESSAGES
from comitia.wire.etcd.protobuf import declare

KEY_VALUE: Final = MESSAGES["KeyValue"]
LEASE: Final = declare({"Lease": "1 int64 ID, 2 int64 TTL"}, {})["Lease"]
REVISION: Final = struct.Struct(">qcq")
"""A key of the bucket `key`: the revision, `_`, and the change's index; `t` follows if deleted."""
COMPACTED: Final = (b"finishedCompactRev", b"scheduledCompactRev")
EMPTY: Final = b"alarm auth authRoles authUsers cluster members members_removed".split()
"""The other buckets that etcd expects, which are written empty."""


def write(
    file: BufferedRandom, revision: int, records: Iterable[bytes], leases: Mapping[int, int]
) -> None:
    """Write an etcd snapshot to the empty `file`, with no history before `revision`.

    `records` has the encoded KeyValue of each key.  `leases` maps each lease ID to its TTL in
    seconds.
    """
    buckets: dict[bytes, Iterable[tuple[bytes, bytes]]] = {
        **dict.fromkeys(EMPTY, ()),
        b"key": _changes(records),
        b"lease": sorted(
            (struct.pack(">q", id), LEASE.encode({"ID": id, "TTL": ttl_s}))
            for id, ttl_s in leases.items()
        ),
        b"meta": [(name, REVISION.pack(revision, b"_", 0)) for name in COMPACTED],
    }
    bolt.write(file, buckets)
    file.seek(0)
    file.write(hashlib.file_digest(file, "sha256").digest())


def _changes(records: Iterable[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """Yield (bbolt key, record) for each encoded KeyValue in `records`, sorted by revision.

    The bbolt key encodes the revision in which the record was last modified.
    """
    ordered = sorted((KEY_VALUE.decode(record)["mod_revision"], record) for record in records)
    for revision, together in groupby(ordered, lambda each: each[0]):
        for place, (_, record) in enumerate(together):
            yield REVISION.pack(revision, b"_", place), record
