"""With `--store disk` or `--store uncached`, every `Redis` of these tests has its keys on RocksDB.

Without a cache, each command meets values that were written back and decoded again.
"""

from __future__ import annotations

import weakref
from collections.abc import Iterator
from itertools import chain

import msgspec
import pytest
from stores import RecordingHost, whole_digest

from comitia.machines.redis import Redis, stored_machine
from comitia.machines.redis.databases import read_header
from comitia.machines.redis.stored_machine import StoredRedis
from comitia.system.rocksdb.disk import RocksDisk

CACHE_BYTES = {"disk": 1 << 20, "uncached": 0}


@pytest.fixture(autouse=True)
def _store(request: pytest.FixtureRequest) -> Iterator[None]:
    store = request.config.getoption("--store")
    if store == "memory" or not hasattr(request.module, "Redis"):
        yield
        return
    directory = request.getfixturevalue("tmp_path_factory").mktemp("store")
    disk = RocksDisk(RecordingHost(directory), CACHE_BYTES[store])
    closers = []

    class RedisOnDisk(StoredRedis):
        """Loads every snapshot onto the disk, at any feature level."""

        def __init__(self, level: int = 0, timed: bool = True) -> None:
            super().__init__(level)
            self._timed, self._disk = timed, disk
            self.restore(Redis(level).snapshot())

        def restore(self, chunks) -> None:
            rest = iter(chunks)
            header = msgspec.structs.replace(read_header(rest), store="disk")
            super().restore(chain([msgspec.msgpack.encode(header)], rest))
            self.export_for("memory")  # headers at level 0 cannot name a store
            closers.append(weakref.finalize(self, self._cache.store.close))

        digest = whole_digest

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(request.module, "Redis", RedisOnDisk)
        if store == "uncached":
            patch.setattr(stored_machine, "TRIM_EVERY", 1)
        yield
    for close in closers:
        close()
