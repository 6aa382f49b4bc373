"""The folder for traces whose place the user has not named."""

from __future__ import annotations

import functools
import os
import stat
import tempfile
from pathlib import Path

import click


def default_trace_directory() -> Path:
    """Return this user's folder for traces, which exists.  Raises ClickException."""
    try:
        shared = Path(tempfile.gettempdir())
        folder = shared / f"comitia-traces-{os.getuid()}"
        if not os.path.lexists(folder):
            folder.mkdir(0o700, exist_ok=True)
        found = folder.lstat()
        own = stat.S_ISDIR(found.st_mode) and found.st_uid == os.getuid()
        return folder if own and os.access(folder, os.W_OK) else _fresh(shared)
    except OSError as error:
        raise click.ClickException(f"no folder for traces ({error}); use --trace") from error


@functools.cache
def _fresh(shared: Path) -> Path:
    """Return a new folder, since somebody else has taken the usual name."""
    return Path(tempfile.mkdtemp(prefix="comitia-traces-", dir=shared))
