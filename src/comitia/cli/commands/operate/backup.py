"""`comitia backup`: the state of a running cluster as one file."""

from __future__ import annotations

from pathlib import Path

import click

from comitia.cli.support.backup_report import print_summary
from comitia.cli.support.node_options import node_option, output_option
from comitia.system.signals import stopping_like_ctrl_c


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
    from comitia.ops.backup import take_backup

    with stopping_like_ctrl_c():
        summary = take_backup(nodes, file)
    print_summary(summary, output)
