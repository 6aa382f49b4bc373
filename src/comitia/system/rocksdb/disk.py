"""Opens the stores of a state machine, each in a new working directory.

A working directory is worth nothing after its process has ended, because RocksDB keeps no log
there.  Only checkpoints are durable.  A snapshot is loaded into a new directory, so the old store
stays usable until the new one is complete.
"""

from __future__ import annotations

import shutil
import tempfile
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from comitia.machines.file_owner import FileDamaged, FileError, FileHost
from comitia.machines.store import Checkpoint, Store
from comitia.system import seams
from comitia.system.rocksdb import checkpoints

MISSING: Final = "Redis keys on disk need RocksDB: pip install 'comitia[store]'"


def is_installed() -> bool:
    """Return whether the binding of RocksDB is installed, without importing it."""
    return find_spec("rocksdict") is not None


class RocksDisk:
    """A `Disk` with stores on RocksDB, in the directory of `host`; only `open` loads RocksDB."""

    def __init__(self, host: FileHost, cache_bytes: int) -> None:
        self._host, self.cache_bytes = host, cache_bytes
        self._has_opened = False

    def open(self, checkpoint: Checkpoint | None) -> Store:
        """Return a new store that is empty, or has the contents of `checkpoint`.

        Raises FileError.
        """
        if seams.simulator is None and not is_installed():
            raise FileError(MISSING)
        from comitia.system.rocksdb.store import RocksStore

        directory = Path(self._host.directory)
        try:
            if not self._has_opened:
                self._has_opened = True
                for leftover in directory.glob("work-*"):
                    shutil.rmtree(leftover)
            directory.mkdir(parents=True, exist_ok=True)
            # A name of its own, since a view may keep an earlier database of this process locked.
            work = Path(tempfile.mkdtemp(prefix="work-", dir=directory))
            if checkpoint is not None:
                checkpoints.load(Path(checkpoint.directory), checkpoint.receipt, work)
        except FileDamaged:
            raise
        except FileNotFoundError as error:
            raise FileDamaged(f"{error.filename} is missing") from error
        except OSError as error:
            raise FileError(f"{error.filename or directory}: {error.strerror}") from error
        if seams.simulator is not None:
            return RocksStore(seams.simulator.open_store(work, checkpoint is None), self._host)
        from comitia.system.rocksdb.database import Database

        return RocksStore(Database(work, create=checkpoint is None), self._host)

    def request_checkpoint(self) -> None:
        """Ask the member to take a checkpoint soon."""
        self._host.request_checkpoint()
