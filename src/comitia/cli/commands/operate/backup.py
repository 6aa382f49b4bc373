"""`comitia backup`: the state of a running cluster as one file."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import time
from collections.abc import Iterator
from pathlib import Path

import click

from comitia.cli.support.node_options import cluster_status, node_option, output_option
from comitia.clients.admin import credentials, http_connection
from comitia.system.fsync import sync, sync_directory
from comitia.system.signals import stopping_like_ctrl_c

PIECE_BYTES = 1 << 20
ANSWER_S = 60.0
PATIENCE_S, AGAIN_S = 300.0, 0.5
"""How long to keep asking while all nodes are busy with snapshots of their own, and how often."""


class NotCopied(Exception):
    """A node gave no backup, or an incomplete one; the text names the reason."""

    def __init__(self, reason: str, again: bool = False) -> None:
        super().__init__(reason)
        self.again = again
        """Whether the node may succeed in a moment."""


@click.command(epilog="Example: comitia backup monday.backup")
@click.argument("file", type=click.Path(path_type=Path))
@node_option
@output_option
def command(file: Path, nodes: tuple[str, ...], output: str) -> None:
    """Copy a running cluster's data to FILE.

    FILE must not exist yet.

    The copy shows one moment after this command began, so it contains all writes acknowledged
    before.  The cluster serves meanwhile; the copy comes from a follower, if one is up.  FILE
    appears only when all of it is on disk and was read back.

    """
    from comitia.node.storage.backup_file import Backup, BackupError
    from comitia.ops.backup import show, verify_backup

    if not file.absolute().parent.is_dir():
        raise click.ClickException(f"{file.absolute().parent} is not a directory: make it first")
    if file.exists():
        raise click.ClickException(f"{file} exists already: choose another name, or move it away")
    part = file.with_name(f".{file.name}.{os.getpid()}.part")
    try:
        with stopping_like_ctrl_c():
            _fetch(_candidates(nodes), part)
            with Backup(part, sealed=False) as copy:
                held = verify_backup(copy)
            part.rename(file)
            sync_directory(file.parent)
    except BackupError as error:
        raise click.ClickException(f"the copy arrived damaged: {error}; try again") from error
    except OSError as error:
        raise click.ClickException(f"{file}: not written: {error.strerror or error}") from error
    finally:
        with contextlib.suppress(OSError):  # the disk may accept no more writes
            part.unlink(missing_ok=True)
    held.file = str(file)
    show(held, output)


def _candidates(nodes: tuple[str, ...]) -> list[str]:
    """Return the nodes to ask, in order: the most up-to-date follower first, the leader last."""
    found, _, where = cluster_status(nodes)
    ordered = sorted(found.values(), key=lambda s: (s.leader == s.node, -s.applied, s.node))
    return [where[status.node] for status in ordered]


def _fetch(candidates: list[str], part: Path) -> None:
    """Write the backup of the first node that can stream one to `part`.

    Raises ClickException if no node can, OSError if `part` cannot be written.

    """
    from comitia.node.storage.snapshots import extend

    until_s, again = time.monotonic() + PATIENCE_S, True
    while again:
        reasons, again = [], False
        for at in candidates:
            try:
                with open(part, "wb", opener=_private) as file:
                    for piece in _pieces(at):
                        extend(file, piece)
                    file.flush()
                    sync(file.fileno())
                return
            except NotCopied as error:
                reasons.append(f"{at}: {error}")
                again = again or (error.again and time.monotonic() < until_s)
        time.sleep(AGAIN_S if again else 0)
    raise click.ClickException("no backup: " + "\n  ".join(reasons))


def _private(path: str, flags: int) -> int:
    """Open a file as nodes open their data: other users cannot read it."""
    return os.open(path, flags, 0o640)


def _pieces(at: str) -> Iterator[bytes]:
    """Yield the backup that the node at `at` streams.  Raises NotCopied."""
    connection = http_connection(at, ANSWER_S)
    try:
        connection.request("POST", "/backup", "{}", credentials.headers)
        answer = connection.getresponse()
        if answer.status != 200:
            said = json.loads(answer.read())
            raise NotCopied(said.get("error", answer.status), said.get("again", False))
        while piece := answer.read(PIECE_BYTES):
            yield piece
    except (http.client.HTTPException, ValueError, OSError) as error:
        raise NotCopied(f"the copy broke off: {error!r}") from error
    finally:
        connection.close()
