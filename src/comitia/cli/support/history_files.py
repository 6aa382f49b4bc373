"""The places of histories: files, and the folders of Jepsen's store; and the file for a new one."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import click

_OF_JEPSEN = ("history.edn", "history.edn.gz", "history.txt", "history.txt.gz", "jepsen.log")
"""The files that Jepsen leaves of one run, the most informative first."""


def find_histories(path: Path) -> Iterator[Path]:
    """Yield `path`, or, for a folder of Jepsen's store, the history of each run in it.

    Raises HistoryError if there is none.
    """
    from comitia.history import HistoryError

    if not path.is_dir():
        yield path
        return
    empty = True
    for folder, below, files in os.walk(path):
        history = next((name for name in _OF_JEPSEN if name in files), None)
        if history is None:
            below.sort()
            continue
        below.clear()  # `independent` repeats the same operations, key by key
        empty = False
        yield Path(folder, history)
    if empty:
        raise HistoryError("no history.edn, history.txt or jepsen.log in this folder")


def create_history_file(path: Path) -> None:
    """Make an empty file for a history; raise ClickException rather than overwrite one."""
    try:
        if path.exists() and path.stat().st_size:
            raise click.ClickException(f"{path} is there already: remove it, or name another file")
        path.open("ab").close()
    except OSError as error:
        raise click.ClickException(f"{path}: {error.strerror}") from error
