"""One RocksDB database without a write-ahead log, through the binding `rocksdict`.

The binding (0.3.29) has four traps, which this module avoids and the tests demonstrate:

- `items` ends early and silently at a damaged block.  Only `iter` has a `status`.
- The iterators of a `Snapshot` ignore that snapshot.  A plain iterator shows one moment as well.
- A database is created wherever none is found, also if only its file CURRENT is missing.
- Only `flush`, `compact_range`, `close` and `get` with a list release the interpreter lock.  So no
  other call may wait for long: a write that RocksDB wants to delay is refused instead, and
  `checkpoints.py` replaces the binding's `Checkpoint`, which syncs several files.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import rocksdict

from comitia.machines.file_owner import FileDamaged, FileError
from comitia.machines.store import Changes
from comitia.system.rocksdb.read_ahead import Table

WRITE_BUFFER_BYTES = 32 << 20
"""The size of a memtable; there are at most two."""
BLOCK_CACHE_BYTES: Final = 32 << 20
"""RocksDB's own cache, which also holds all indexes and filters, so that they cannot outgrow it."""
TABLE_BYTES: Final = 64 << 20
"""The size of a table file on the first level; it doubles with each level."""
OPEN_FILES: Final = 256
"""Part of the descriptors that `comitia.service.file_descriptors` keeps from clients."""

_STALL: Final = "Result incomplete"
_DAMAGE: Final = re.compile("Corruption|No such file or directory|While p?read.*Input/output error")


def _failure(directory: Path, error: Exception) -> FileError:
    damaged = _DAMAGE.search(str(error))
    return (FileDamaged if damaged else FileError)(f"{directory}: {error}")


def _options(create: bool, readonly: bool = False) -> rocksdict.Options:
    table = rocksdict.BlockBasedOptions()
    table.set_bloom_filter(10, False)  # each write of a new key first looks for an old one
    table.set_block_cache(rocksdict.Cache(1 << 20 if readonly else BLOCK_CACHE_BYTES))
    table.set_cache_index_and_filter_blocks(True)
    table.set_index_type(rocksdict.BlockBasedIndexType.two_level_index_search())
    table.set_partition_filters(True)
    options = rocksdict.Options(raw_mode=True)
    options.create_if_missing(create)
    options.set_block_based_table_factory(table)
    options.set_compression_type(rocksdict.DBCompressionType.lz4())
    options.set_write_buffer_size(WRITE_BUFFER_BYTES)
    options.set_memtable_whole_key_filtering(True)
    options.set_memtable_prefix_bloom_ratio(0.02)
    options.set_target_file_size_base(TABLE_BYTES)
    options.set_target_file_size_multiplier(2)
    # Otherwise the space of deleted keys is freed only when enough new ones are written.
    options.add_compact_on_deletion_collector_factory(0, 0, 0.5)
    options.set_max_open_files(20 if readonly else OPEN_FILES)
    options.set_table_cache_num_shard_bits(2)
    options.set_bytes_per_sync(1 << 20)  # one large sync would delay those of the member's log
    options.set_avoid_unnecessary_blocking_io(True)  # a closed iterator deletes no files itself
    options.set_max_manifest_file_size(4 << 20)  # each checkpoint copies it
    options.set_manifest_preallocation_size(0)
    options.set_max_log_file_size(1 << 20)
    options.set_keep_log_file_num(2)
    return options


class Database:
    """The RocksDB database in one directory.  Every method raises FileError if it fails."""

    def __init__(self, directory: Path, create: bool, readonly: bool = False) -> None:
        """Open the database in `directory`; with `create`, make an empty one.

        A `readonly` one is for a single scan, and takes little memory and few descriptors.
        """
        self.directory = directory
        self._writing = rocksdict.WriteOptions()
        self._writing.disable_wal = True  # type: ignore[assignment, method-assign]
        self._writing.no_slowdown = True
        try:
            kinds, options = rocksdict.AccessType, _options(create, readonly)
            access = kinds.read_only() if readonly else kinds.read_write()
            self._db = rocksdict.Rdict(str(directory), options, access_type=access)
        except Exception as error:  # the binding raises nothing more specific
            raise self._failure(error) from error

    def _failure(self, error: Exception) -> FileError:
        return _failure(self.directory, error)

    def get(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the values of `keys`; other threads run meanwhile."""
        try:
            values: Any = self._db.get([*keys])
        except Exception as error:
            raise self._failure(error) from error
        return values  # type: ignore[no-any-return]

    def write(self, changes: Changes, dropped: tuple[bytes, bytes] | None = None) -> bool:
        """Apply `changes` and delete the range `dropped`, in memory.

        Return False, and change nothing, if flushes or compactions must catch up first.
        """
        batch = rocksdict.WriteBatch(raw_mode=True)
        for key in sorted(changes):  # the memtable inserts neighbours faster
            if (value := changes[key]) is None:
                batch.delete(key)
            else:
                batch.put(key, value)
        if dropped is not None:
            batch.delete_range(*dropped)
        try:
            self._db.write(batch, self._writing)
        except Exception as error:
            if str(error).startswith(_STALL):
                return False
            raise self._failure(error) from error
        return True

    def iterator(self, end: bytes | None = None) -> DatabaseIterator:
        """Return a view of the present contents, or of those before `end`."""
        return DatabaseIterator(self._db, self.directory, end)

    def tables(self) -> list[Table]:
        """Return the present table files."""
        return [
            Table(
                each["start_key"] or b"",
                each["end_key"] or b"",
                each["level"],
                self.directory / each["name"].lstrip("/"),
            )
            for each in self._db.live_files()
        ]

    def flush(self) -> None:
        """Write the memtables to table files, and sync them; other threads run meanwhile."""
        try:
            self._db.flush()
        except Exception as error:
            raise self._failure(error) from error

    def compact(self, begin: bytes, end: bytes) -> None:
        """Rewrite the tables of a range without their deleted keys; other threads run meanwhile."""
        self._db.compact_range(begin, end)  # the next write reports a failure

    @property
    def size(self) -> int:
        """The bytes of the current table files and of the memtables."""
        names = "rocksdb.live-sst-files-size", "rocksdb.cur-size-all-mem-tables"
        return sum(self._db.property_int_value(name) or 0 for name in names)

    def close(self) -> None:
        """Close the database; an iterator keeps its files open until it is freed."""
        try:
            self._db.close()
        except Exception as error:
            raise self._failure(error) from error


class DatabaseIterator:
    """A `View` of a database, which keeps the table files of its moment on disk."""

    def __init__(self, db: rocksdict.Rdict, directory: Path, end: bytes | None) -> None:
        options = rocksdict.ReadOptions()
        if end is not None:  # without a bound, the last step skips all deleted keys that follow
            options.set_iterate_upper_bound(end)
        self._iterator, self._directory = db.iter(options), directory
        self._end = end  # RocksDB points into this object, and the binding does not keep it

    def scan(self, begin: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys from `begin` to just before `end` in order, with their values."""
        iterator = self._iterator
        iterator.seek(begin)
        while (key := iterator.key()) is not None and key < end:
            yield key, iterator.value()
            iterator.next()
        try:
            iterator.status()
        except Exception as error:
            raise _failure(self._directory, error) from error
