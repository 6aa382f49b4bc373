"""Syncing to stable storage on different operating systems and file systems."""

from __future__ import annotations

import errno
import fcntl
import os
from pathlib import Path

import pytest

from comitia.system import fsync as syncing


def test_macos_is_asked_to_empty_the_cache_of_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[tuple[int, int]] = []
    synced: list[int] = []
    monkeypatch.setattr(syncing, "FULL", 51)
    monkeypatch.setattr(fcntl, "fcntl", lambda fd, what: asked.append((fd, what)))
    monkeypatch.setattr(os, "fsync", synced.append)
    syncing.sync(7)
    assert (asked, synced) == ([(7, 51)], [])

    def unable(fd: int, what: int) -> None:
        raise OSError(errno.ENOTSUP, "not on this file system")

    monkeypatch.setattr(fcntl, "fcntl", unable)
    syncing.sync(7)
    assert synced == [7]


def test_a_directory_that_cannot_be_synced_is_no_reason_not_to_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As in shared folders of VirtualBox."""
    everything: list[bool] = []

    def refuse(code: int) -> None:
        def fsync(fd: int) -> None:
            raise OSError(code, os.strerror(code))

        monkeypatch.setattr(os, "fsync", fsync)

    monkeypatch.setattr(os, "sync", lambda: everything.append(True))
    refuse(errno.EINVAL)
    syncing.sync_directory(tmp_path)
    assert everything == [True]
    refuse(errno.EIO)
    with pytest.raises(OSError, match="Input/output error"):
        syncing.sync_directory(tmp_path)
