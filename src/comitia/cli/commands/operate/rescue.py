"""`comitia rescue`: makes a new cluster from the remains of one that has lost its majority."""

from __future__ import annotations

from pathlib import Path

import click

from comitia.cli.commands.operate.restore import (
    beside,
    make,
    make_by,
    new_name,
    numbers,
    refuse_existing,
    tell_how_to_start,
)
from comitia.cli.support.confirm import confirm, yes_option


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
    import tempfile

    from comitia.ops.rescue.surviving_data import SurvivingData

    refuse_existing(data)
    data.absolute().parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".rescue-", dir=data.absolute().parent) as making:
        remains = SurvivingData(folders, Path(making))
        click.echo("\n".join(remains.lines()))
        ids = tuple(range(1, (nodes or len(remains.voters)) + 1))
        name = new_name(cluster or remains.identity.cluster)
        made = ", ".join(f"n{id}" for id in ids)
        click.echo(f"plan: make {made} of the new cluster {name} in {data}")
        click.echo("\n".join(numbers(remains.protocol)))
        click.echo("\n".join(beside(remains.identity.cluster, name, lost=True)))
        confirm(yes)
        if remains.backup is not None:
            make(remains.backup, data, name, remains.protocol, ids, remains.origins)
        else:
            make_by(lambda folder: remains.found(name, ids, folder), data)
    tell_how_to_start(data, name)
