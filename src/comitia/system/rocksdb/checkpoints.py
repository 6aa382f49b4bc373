"""Copies a RocksDB database by hard links: to a checkpoint, and from there to a working directory.

A database without a log consists of table files, which never change, and of a manifest, which lists
them and only grows.  So a copy takes milliseconds and no space, whatever the size of the data.
"""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
from pathlib import Path
from typing import Final
from zlib import crc32

import msgspec

from comitia.machines.file_owner import FileError
from comitia.system.fsync import sync, sync_directory

_NO_LINKS: Final = (errno.EXDEV, errno.EPERM, errno.ENOTSUP, errno.EOPNOTSUPP)


class Receipt(msgspec.Struct, array_like=True):
    """Identifies a checkpoint's manifest.  RocksDB would take a truncated one for an older state.

    The manifest in turn has the size of each table, and each block of a table has a checksum.
    """

    manifest: str
    checksum: int


def save(work: Path, checkpoint: Path) -> bytes:
    """Copy the flushed database in `work` to `checkpoint`, durably; return the receipt.

    Compactions may run meanwhile, but nobody may write.  Raises OSError.
    """
    while True:
        shutil.rmtree(checkpoint, ignore_errors=True)
        checkpoint.mkdir(parents=True)
        name, manifest = before = _manifest(work)
        # RocksDB syncs a table before the manifest lists it, and deletes it only after the manifest
        # has dropped it.  So if the manifest stays the same, all of its tables get a link.  Others
        # may get one too, which RocksDB removes when it opens the copy.
        for table in work.glob("*.sst"):
            with contextlib.suppress(FileNotFoundError):
                _link(table, checkpoint / table.name)
        if _manifest(work) == before:
            break
    with open(checkpoint / name, "wb") as file:
        file.write(manifest)
        file.flush()
        sync(file.fileno())
    sync_directory(checkpoint)
    sync_directory(checkpoint.parent)
    return msgspec.msgpack.encode(Receipt(name, crc32(manifest)))


def _manifest(work: Path) -> tuple[str, bytes]:
    """Return the name and the contents of the current manifest."""
    name = (work / "CURRENT").read_text().strip()
    try:
        return name, (work / name).read_bytes()
    except FileNotFoundError:
        if name == (work / "CURRENT").read_text().strip():
            raise
        return _manifest(work)  # RocksDB has just begun a new one


def load(checkpoint: Path, receipt: bytes, work: Path) -> None:
    """Fill the empty directory `work` with the database of `checkpoint`, which stays unchanged.

    Raises OSError, and FileError if the manifest is not the one that `receipt` describes.
    """
    expected = msgspec.msgpack.decode(receipt, type=Receipt)
    manifest = (checkpoint / expected.manifest).read_bytes()
    if crc32(manifest) != expected.checksum:
        raise FileError(f"{checkpoint / expected.manifest} is damaged: its checksum is wrong")
    for table in checkpoint.glob("*.sst"):
        _link(table, work / table.name)
    (work / expected.manifest).write_bytes(manifest)
    (work / "CURRENT").write_text(f"{expected.manifest}\n")


def _link(source: Path, target: Path) -> None:
    try:
        os.link(source, target)
    except OSError as error:
        if error.errno not in _NO_LINKS:
            raise
        raise FileError(
            f"cannot link {source} to {target} ({error.strerror}): the store needs the whole data "
            "directory on one file system that has hard links"
        ) from error
