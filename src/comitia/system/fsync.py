"""Makes files and directories durable, with the strongest fsync that each system offers."""

from __future__ import annotations

import errno
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from comitia.system import seams
from comitia.system.logging import Logger

FULL: int | None = None
"""On macOS `fsync` leaves data in the cache of the disk, which is lost in a power failure."""
with suppress(ImportError):  # on Windows, `comitia sim` imports this module, and syncs nothing
    import fcntl

    FULL = getattr(fcntl, "F_FULLFSYNC", None)

UNABLE: Final = (errno.EINVAL, errno.ENOTSUP, errno.EOPNOTSUPP)
"""The errors of file systems that do not support a sync, such as those shared with a VM."""

log = Logger("comitia.disk")
_told: set[Path] = set()


def sync(fd: int) -> None:
    """Make everything written to a file survive a power failure.  Raises OSError."""
    if seams.simulator is not None:
        seams.simulator.sync(fd)
        return
    if FULL is not None:
        try:
            fcntl.fcntl(fd, FULL)
            return
        except OSError as error:
            if error.errno not in (*UNABLE, errno.ENOTTY):
                raise
    os.fsync(fd)


def sync_data(fd: int) -> None:
    """Like `sync`, but faster, for a file whose size and allocated blocks have not changed."""
    if seams.simulator is None and FULL is None and hasattr(os, "fdatasync"):
        os.fdatasync(fd)
    else:
        sync(fd)


def sync_directory(directory: Path) -> None:
    """Make created, renamed and removed entries of `directory` durable.  Raises OSError."""
    try:
        fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except (
        PermissionError
    ):  # the directory may be accessible but not readable: then sync everything
        os.sync()
        return
    try:
        sync(fd)
    except OSError as error:
        if error.errno not in UNABLE:
            raise
        os.sync()
        if directory not in _told:
            _told.add(directory)
            log.warning(
                "directory not synced",
                directory=str(directory),
                reason="its file system cannot: new files may lack after a power failure; keep "
                "data on a local disk",
            )
    finally:
        os.close(fd)
