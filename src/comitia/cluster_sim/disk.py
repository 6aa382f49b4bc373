"""A simulated disk: a real directory, and a record of what a power failure would leave of it.

At each sync the disk notes the content of the file, or the entries of the directory.  A power
failure keeps or drops each later change: a file's sector by sector, a directory's as a whole.
"""

from __future__ import annotations

import errno
import fcntl
import os
import shutil
import stat
import sys
from enum import Enum
from pathlib import Path
from random import Random
from typing import TypeAlias

from comitia.node.storage import datadir

SECTOR_BYTES = 512
CAPACITY_BYTES = 100 << 30
SYNCED_THROUGH_SEAMS = (datadir.WAL, datadir.SNAPSHOTS)
"""The subdirectories whose files the node syncs itself.  Others belong to libraries such as SQLite,
whose syncs the simulator cannot see, so a power failure leaves them as they are.
"""

Image: TypeAlias = "dict[str, bytes | Image]"
"""The files and subdirectories of a directory, by name."""


class Fullness(Enum):
    """Which writes a disk refuses for lack of space."""

    NONE = 0
    GROWTH = 1
    """Those that need new blocks, as on ext4."""
    ALL = 2
    """Overwrites too, as on a file system that copies on write."""


class Inode:
    """What is durable of one file or directory."""

    def __init__(self, fd: int) -> None:
        self.fd = fd
        """Keeps a removed file readable, and its inode number from being reused."""
        self.content = bytearray()
        self.entries: dict[str, Inode] = {}
        self.written: list[tuple[int, int]] = []
        """The offset and size of each write since the last sync, as far as the seam has seen."""


class Disk:
    """The disk of one machine, which holds the data directory `directory`."""

    def __init__(self, directory: Path, rng: Random, sync_s: float) -> None:
        self.directory, self._rng = directory, rng
        self.sync_s = sync_s
        """The usual duration of a sync."""
        self.fullness = Fullness.NONE
        self._inodes: dict[int, Inode] = {}
        self._image: Image | None = None  # what the last power failure has left

    def before_write(self, fd: int, offset: int, size: int) -> None:
        """Note a write that is about to happen.  Raises OSError if the disk is full."""
        found = os.fstat(fd)
        grows = offset + size > found.st_size
        if self.fullness is Fullness.ALL or (self.fullness is Fullness.GROWTH and grows):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        if (inode := self._inodes.get(found.st_ino)) is not None:
            inode.written.append((offset, size))

    @property
    def free_bytes(self) -> int:
        """The free space."""
        return CAPACITY_BYTES if self.fullness is Fullness.NONE else 0

    def sync(self, fd: int) -> float:
        """Make a file or a directory durable; return the seconds that this takes."""
        found = os.fstat(fd)
        if (inode := self._inodes.get(found.st_ino)) is None:
            inode = self._inodes[found.st_ino] = Inode(_reopen(fd))
        if stat.S_ISDIR(found.st_mode):
            inode.entries = self._entries(inode)
            self._forget_removed()
        elif inode.written and len(inode.content) == found.st_size:  # a log: copy only what is new
            for offset, size in inode.written:
                inode.content[offset : offset + size] = os.pread(inode.fd, size, offset)
        else:
            inode.content[:] = _read(inode.fd)
        inode.written.clear()
        return self.sync_s * self._rng.uniform(0.5, 1.5)

    def _forget_removed(self) -> None:
        """Close the files whose removal is durable; a long run would otherwise run out of them."""
        listed = {each for inode in self._inodes.values() for each in inode.entries.values()}
        for number, inode in [*self._inodes.items()]:
            if inode not in listed and not os.fstat(inode.fd).st_nlink:
                os.close(self._inodes.pop(number).fd)

    def _entries(self, directory: Inode) -> dict[str, Inode]:
        """Return the present entries of `directory`."""
        entries = {}
        for name in sorted(os.listdir(directory.fd)):
            number = os.stat(name, dir_fd=directory.fd).st_ino
            if number not in self._inodes:
                self._inodes[number] = Inode(os.open(name, os.O_RDONLY, dir_fd=directory.fd))
            entries[name] = self._inodes[number]
        return entries

    def lose_power(self) -> None:
        """Decide what survives.  The files change only in `mount`, because the process that has
        lost its power in the middle of a callback still runs to the end of it.
        """
        if self._image is None and self.directory.exists():
            number = self.directory.stat().st_ino
            if number not in self._inodes:
                self._inodes[number] = Inode(os.open(self.directory, os.O_RDONLY))
            self._image = self._survivors(self._inodes[number], lossy=True)

    def _survivors(self, directory: Inode, lossy: bool) -> Image:
        image: Image = {}
        forgets = lossy and self._rng.random() < 0.5
        for name, inode in (directory.entries if forgets else self._entries(directory)).items():
            if stat.S_ISDIR(os.fstat(inode.fd).st_mode):
                image[name] = self._survivors(inode, lossy and name in SYNCED_THROUGH_SEAMS)
            else:
                image[name] = self._torn(inode) if lossy else _read(inode.fd)
        return image

    def _torn(self, inode: Inode) -> bytes:
        """Return a mixture of the file's durable and present sectors."""
        old, new = inode.content, _read(inode.fd)
        if old == new:
            return new
        size, share = len(self._rng.choice((old, new))), self._rng.choice((0, 0.5, 1))
        mixed = old[:size].ljust(size, b"\0")
        for start in range(0, min(size, len(new)), SECTOR_BYTES):
            sector = new[start : min(start + SECTOR_BYTES, size)]
            if sector != mixed[start : start + len(sector)] and self._rng.random() < share:
                mixed[start : start + len(sector)] = sector
        return bytes(mixed)

    def mount(self) -> None:
        """Prepare the directory for a new process."""
        if self._image is not None:
            for inode in self._inodes.values():
                os.close(inode.fd)
            self._inodes.clear()
            shutil.rmtree(self.directory)
            self._restore(self.directory, self._image)
            self._image = None
        # A killed process keeps its descriptors here, and with them its lock on this file.
        (self.directory / datadir.LOCK).unlink(missing_ok=True)

    def _restore(self, path: Path, content: bytes | Image) -> None:
        if isinstance(content, bytes):
            path.write_bytes(content)
        else:
            path.mkdir()
            for name, each in content.items():
                self._restore(path / name, each)
        fd = os.open(path, os.O_RDONLY)
        self.sync(fd)
        os.close(fd)


def _read(fd: int) -> bytes:
    return os.pread(fd, os.fstat(fd).st_size, 0)


def _reopen(fd: int) -> int:
    """Return another descriptor of the same file, which can read even if `fd` can only write."""
    if sys.platform == "darwin":
        return os.open(fcntl.fcntl(fd, fcntl.F_GETPATH, bytes(1024)).rstrip(b"\0"), os.O_RDONLY)
    else:  # noqa: RET505 - so that mypy checks each branch only for its platform
        return os.open(f"/proc/self/fd/{fd}", os.O_RDONLY)
