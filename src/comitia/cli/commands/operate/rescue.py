"""`comitia rescue`: makes a new cluster from the remains of one that has lost its majority."""

from __future__ import annotations

from pathlib import Path

import click

from comitia.cli.support.backup_report import print_next_steps, print_plan
from comitia.cli.support.confirm import confirm, yes_option
from comitia.cli.support.logs import log_errors_only
from comitia.cli.support.object_names import protocol_named


@click.command(epilog="Example: comitia rescue /var/lib/comitia --data /srv/new")
@click.argument("folders", nargs=-1, required=True, type=click.Path(path_type=Path, exists=True))
@click.option(
    "--data",
    type=click.Path(path_type=Path, file_okay=False),
    required=True,
    help="Folder for the data of the new cluster; it must not hold any yet.",
)
@click.option(
    "--nodes",
    type=click.IntRange(1, 49),
    help="How many nodes the new cluster has.  [default: as the old one]",
)
@click.option("--cluster", help="The new cluster's name, to which a random ending is added.")
@yes_option
def command(
    folders: tuple[Path, ...], data: Path, nodes: int | None, cluster: str | None, yes: bool
) -> None:
    """Rebuild a cluster that lost a majority of its disks.

    The command makes the data of a new cluster from FOLDERS, the remaining data folders of the old
    one.

    Use it for a cluster that has lost most of its disks, or whose disks were copied at different
    moments.  While a majority serves, replace the other members instead (comitia members replace).
    Stop the nodes first.  Their data stay as they are.  Name all the folders that you have: the
    command keeps the contents of each, because any of it may have been acknowledged.
    """
    from comitia.ops.rescue.surviving_data import read_surviving_data
    from comitia.ops.restore import check_empty, new_cluster

    log_errors_only()
    check_empty(data)
    with read_surviving_data(folders, data.absolute().parent, protocol_named) as surviving:
        click.echo("\n".join(surviving.lines()))
        old, size = surviving.identity.cluster, nodes or len(surviving.voters)
        new = new_cluster(cluster or old, surviving.protocol, size, data)
        print_plan(new, old, lost=True)
        confirm(yes)
        surviving.rebuild(new)
    print_next_steps(new)
