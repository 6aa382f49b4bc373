"""A disk that knows what is durable: what a power loss may leave of a directory, at any moment.

It watches the system calls that write below one directory.  Written bytes are durable after a sync
of their file, names after a sync of the directory; of anything else a power loss keeps what it
likes, sector by sector.  After a sync that failed the kernel takes the bytes for written, and they
are not.
"""

from __future__ import annotations

import errno
import os
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

SECTOR = 512


class Disk:
    """The disk below `directory`, which holds files and no directories."""

    def __init__(self, directory: Path, patch: pytest.MonkeyPatch) -> None:
        self.directory = directory
        self.on_call: Callable[[], None] = lambda: None
        """Called after every system call that changed something."""
        self.refuses: Callable[[str], int] = lambda call: 0
        """Asked before each; returns the number of the error that it ends with, 0 for none."""
        self._here: dict[int, int] = {}  # by inode, which may be used again: our own number
        self._files: dict[int, bytearray] = {}  # by our number: what is durable
        self._names: dict[str, int] = {}
        self._writes: dict[int, list[tuple[int, bytes]]] = {}
        self._renames: list[tuple[int, str | None, str | None]] = []  # file, from, to
        self._true = {name: getattr(os, name) for name in _WATCHED}
        for name in _WATCHED:
            patch.setattr(os, name, getattr(self, f"_{name}"))
        patch.setattr("comitia.node.storage.wal._sync", self._fsync)

    def _asked(self, call: str) -> None:
        if number := self.refuses(call):
            raise OSError(number, os.strerror(number))

    def _name(self, path: Any) -> str | None:
        path = Path(path)
        return path.name if path.parent == self.directory else None

    def _mine(self, fd: int) -> int | None:
        return self._here.get(os.fstat(fd).st_ino)

    def _new(self, inode: int, content: bytes = b"") -> int:
        file = self._here[inode] = len(self._files)
        self._files[file], self._writes[file] = bytearray(content), []
        return file

    def _open(self, path: Any, flags: int, mode: int = 0o777, **more: Any) -> int:
        name = self._name(path)
        new = name is not None and not Path(path).exists()
        fd: int = self._true["open"](path, flags, mode, **more)
        if new:
            self._renames.append((self._new(os.fstat(fd).st_ino), None, name))
        return fd

    def _wrote(self, file: int | None, offset: int, data: bytes) -> None:
        if file is not None:
            self._writes[file].append((offset, data))
            self.on_call()

    def _pwrite(self, fd: int, data: Any, offset: int) -> int:
        self._asked("pwrite")
        written: int = self._true["pwrite"](fd, data, offset)
        self._wrote(self._mine(fd), offset, bytes(data[:written]))
        return written

    def _write(self, fd: int, data: Any) -> int:
        offset = os.lseek(fd, 0, os.SEEK_CUR) if (file := self._mine(fd)) is not None else 0
        written: int = self._true["write"](fd, data)
        self._wrote(file, offset, bytes(data[:written]))
        return written

    def _posix_fallocate(self, fd: int, offset: int, length: int) -> None:
        self._asked("posix_fallocate")

    def _fsync(self, fd: int) -> None:
        if os.fstat(fd).st_ino == self.directory.stat().st_ino:
            for rename in self._renames:
                _rename(self._names, rename)
            self._renames.clear()
        elif (file := self._mine(fd)) is not None:
            writes = self._writes[file]
            try:
                self._asked("fsync")
                for offset, data in writes:
                    _put(self._files[file], offset, data)
            finally:
                writes.clear()

    def _rename(self, old: Any, new: Any) -> None:
        file = self._here.get(Path(old).stat().st_ino)
        if Path(new).exists():
            self._here.pop(Path(new).stat().st_ino, None)
        self._true["rename"](old, new)
        if file is not None:
            self._renames.append((file, self._name(old), self._name(new)))
            self.on_call()

    def _unlink(self, path: Any, **more: Any) -> None:
        self._asked("unlink")
        file = self._here.pop(Path(path).stat().st_ino, None)
        self._true["unlink"](path, **more)
        if file is not None:
            self._renames.append((file, self._name(path), None))
            self.on_call()

    def after_power_loss(self, rng: random.Random | None) -> dict[str, bytes]:
        """Return what the directory holds then; without `rng` nothing that was not synced."""
        names = dict(self._names)
        for rename in self._renames:
            if rng is not None and rng.random() < 0.5:
                _rename(names, rename)
        left = {}
        for name, file in names.items():
            content = bytearray(self._files[file])
            for offset, data in self._writes[file]:
                if rng is not None:
                    _keep_some(content, offset, data, rng)
            left[name] = bytes(content)
        return left

    def now(self) -> dict[str, bytes]:
        """Return what the directory holds as long as the machine runs."""
        return {path.name: path.read_bytes() for path in self.directory.iterdir()}

    def replace(self, files: dict[str, bytes]) -> None:
        """Start the machine again, with `files` on disk."""
        self._here, self._files, self._names, self._writes = {}, {}, {}, {}
        self._renames.clear()
        for path in self.directory.iterdir():
            self._true["unlink"](path)
        for name, content in files.items():
            path = self.directory / name
            path.write_bytes(content)
            self._names[name] = self._new(path.stat().st_ino, content)


_WATCHED = ("open", "pwrite", "write", "posix_fallocate", "fsync", "rename", "unlink")


def _rename(names: dict[str, int], rename: tuple[int, str | None, str | None]) -> None:
    file, old, new = rename
    if old is not None and names.get(old) == file:
        del names[old]
    if new is not None:
        names[new] = file


def _put(content: bytearray, offset: int, data: bytes) -> None:
    content.extend(bytes(max(0, offset + len(data) - len(content))))
    content[offset : offset + len(data)] = data


def _keep_some(content: bytearray, offset: int, data: bytes, rng: random.Random) -> None:
    whole = rng.choice((0.0, 0.5, 1.0))
    end = offset + len(data)
    while offset < end:
        until = min(end, (offset // SECTOR + 1) * SECTOR)
        if rng.random() < whole:
            _put(content, offset, data[len(data) - (end - offset) : len(data) - (end - until)])
        offset = until


NO_SPACE, BROKEN = errno.ENOSPC, errno.EIO
