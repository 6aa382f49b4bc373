"""The places of histories: files, and the folders of Jepsen's store; and the file for a new one."""

from __future__ import annotations

from pathlib import Path

import click


def create_history_file(path: Path) -> None:
    """Make an empty file for a history; raise ClickException rather than overwrite one."""
    try:
        if path.exists() and path.stat().st_size:
            raise click.ClickException(f"{path} is there already: remove it, or name another file")
        path.open("ab").close()
    except OSError as error:
        raise click.ClickException(f"{path}: {error.strerror}") from error
