"""`comitia restore`: makes a new cluster that begins with the data of a backup."""

from __future__ import annotations

import asyncio
import gc
import re
import secrets
import shutil
import sys
from collections.abc import Callable, Coroutine, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from comitia.cli.support.confirm import confirm, yes_option
from comitia.cli.support.node_options import output_option
from comitia.kernel.admission import Origin
from comitia.system.fsync import sync_directory

if TYPE_CHECKING:
    from comitia.kernel import Protocol
    from comitia.node.storage.backup_file import Backup

MAKING = ".restoring"
"""The folder, below that of the data, in which they are prepared."""


@click.command(epilog="Example: comitia restore --dry-run monday.backup")
@click.argument("file", type=click.Path(path_type=Path))
@click.option(
    "--data",
    type=click.Path(path_type=Path, file_okay=False),
    default="comitia-data",
    show_default=True,
    help="Folder for the data of all nodes; it must not hold any yet.",
)
@click.option(
    "--nodes",
    type=click.IntRange(1, 49),
    help="How many nodes the new cluster has.  [default: as the old one]",
)
@click.option("--cluster", help="The new cluster's name, to which a random ending is added.")
@click.option(
    "--protocol",
    help="Protocol of the new cluster, any that keeps a log.  [default: that of the backup]",
)
@click.option(
    "--lost", is_flag=True,
    help="The old cluster is given up: its nodes stop serving when they meet the new one.",
)  # fmt: skip
@click.option("--dry-run", is_flag=True, help="Check FILE and show what it holds, no more.")
@yes_option
@output_option
def command(
    file: Path,
    data: Path,
    nodes: int | None,
    cluster: str | None,
    protocol: str | None,
    lost: bool,
    dry_run: bool,
    yes: bool,
    output: str,
) -> None:
    """Make a new cluster from a backup.

    The data directories that it creates begin with the contents of FILE.

    The command first checks all of FILE, and overwrites nothing.  The cluster is a new one, so
    members of the old one cannot mix with it: run this once, then bring each directory to its
    machine.

    """
    from comitia.cli.support.object_names import protocol_named
    from comitia.frontends.registry import further_doors, keeps_log
    from comitia.node.storage.backup_file import Backup, BackupError
    from comitia.ops.backup import show, verify_backup

    try:
        backup = Backup(file)
    except BackupError as error:
        raise click.ClickException(f"{error}; use another") from error
    except OSError as error:
        raise click.ClickException(f"{file}: {error.strerror}") from error
    with backup:
        chosen = protocol_named(protocol or backup.header.protocol)
        if not keeps_log(chosen):
            raise click.UsageError(f"{chosen.name} keeps no log: its data are not made of a backup")
        ids = tuple(range(1, (nodes or len(backup.header.voters)) + 1))
        if not dry_run:
            refuse_existing(data)
        held = verify_backup(backup)
        lacking = held.services.keys() - {"redis", *further_doors(chosen)}
        if lacking:
            keys = " and ".join(f"{held.services[name]:,} of {name}" for name in sorted(lacking))
            raise click.ClickException(
                f"{chosen.name} serves only Redis clients, and would lose the backup's other keys "
                f"({keys}): choose another protocol; nothing was made"
            )
        if dry_run:
            show(held, output)
            return
        name = new_name(cluster or held.cluster)
        click.echo("\n".join(held.lines()), err=output == "json")
        made = ", ".join(f"n{id}" for id in ids)
        plan = f"plan: make {made} of the new cluster {name} ({chosen.name}) in {data}"
        click.echo(plan, err=True)
        click.echo("\n".join([*numbers(chosen), *beside(held.cluster, name, lost)]), err=True)
        confirm(yes, err=True)
        id = backup.header.cluster_id
        origins = (Origin(id, held.cluster, lost),) if id else ()
        make(backup, data, name, chosen, ids, origins)
    if output == "json":
        show(held, output, made={"cluster": name, "protocol": chosen.name, "data": str(data)})
        return
    tell_how_to_start(data, name)


def numbers(protocol: Protocol) -> list[str]:
    """Return which numbers that clients got after the saved state come again, and which do not."""
    from comitia.frontends.registry import further_doors, keeps_log

    if not keeps_log(protocol):
        return ["  given again, if writes are missing: the numbers of INCR"]
    leaping = "fencing tokens, counters of comitia.connect, IDs that XADD chooses"
    again = "numbers in keys, such as those of INCR"
    unused = "counters"
    if further_doors(protocol):
        unused += " and revisions"
        leaping += ", zxids, etcd's revisions"
        again += "; suffixes of sequential nodes; versions of nodes and keys"
    return [
        f"  leap ahead: {leaping}",
        f"  may be given again: {again};",
        f"    {unused} of a service that no client had used when the state was saved",
    ]


def beside(old: str, new: str, lost: bool) -> list[str]:
    """Return the effect on clients if the cluster `old` runs beside `new`, which has its data."""
    if lost:
        return [
            f"  keep the nodes of {old} stopped, or empty their data folders: one that finds {new}",
            "  at the address of another member stops serving; one that does not serves old data",
        ]
    return [
        f"  if {old} still runs, clients that know addresses of both see the data of either; if it",
        "  is given up, add --lost: its nodes stop serving when they meet the new cluster",
    ]


def tell_how_to_start(data: Path, cluster: str) -> None:
    """Print the next command to type."""
    click.echo(f"made; on this machine:  comitia up --data {data}")
    click.echo(f"elsewhere, each with its directory:  comitia serve --cluster {cluster} --node ...")


def new_name(cluster: str) -> str:
    """Return an unused cluster name: `cluster` with a new random ending."""
    return f"{re.sub(r'[+][0-9a-f]{8}$', '', cluster)[:55]}+{secrets.token_hex(4)}"


def refuse_existing(data: Path) -> None:
    """Raise ClickException if `data` holds more than a new volume does."""
    try:
        held = sorted(
            path.name for path in data.iterdir() if path.name not in (MAKING, "lost+found")
        )
    except FileNotFoundError:
        return
    except OSError as error:
        raise click.ClickException(f"{data}: {error.strerror}") from error
    if held:
        raise click.ClickException(
            f"{data} is not empty ({', '.join(held[:5])}), and nothing is overwritten: "
            "choose another directory with --data"
        )


def make(
    backup: Backup,
    data: Path,
    name: str,
    protocol: Protocol,
    ids: tuple[int, ...],
    origins: tuple[Origin, ...] = (),
) -> None:
    """Make the directories, all or none.  Raises ClickException."""
    from comitia.frontends.registry import further_doors
    from comitia.machines.multiplexer import Multiplexer
    from comitia.machines.sessions import RESTORED
    from comitia.machines.state_machine import Restorable
    from comitia.ops.backup import load_backup
    from comitia.ops.bootstrap import Bootstrap

    gc.collect()  # the state in which the backup was checked
    service = load_backup(backup)
    machine = service.sessions.machine
    if isinstance(machine, Multiplexer) and not further_doors(protocol):
        machine.used.clear()  # they have no keys, and the new members have no such machines
    if isinstance(machine, Restorable):
        machine.resume()

    def state() -> Iterator[bytes]:
        return filter(None, service.snapshot())

    def founding(making: Path) -> Coroutine[Any, Any, None]:
        return Bootstrap(protocol, name, ids, making).run(state, RESTORED, origins)

    make_by(founding, data)


def make_by(founding: Callable[[Path], Coroutine[Any, Any, None]], data: Path) -> None:
    """Let `founding` make the directories, all or none.  Raises ClickException."""
    import structlog

    from comitia.node.storage.backup_file import BackupError
    from comitia.ops.bootstrap import BootstrapError

    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(40))
    existed = data.exists()
    making = data / MAKING
    try:
        if making.exists():  # left by an interrupted restore
            shutil.rmtree(making)
        making.mkdir(parents=True)
        asyncio.run(founding(making))
        for made in sorted(making.iterdir()):
            made.rename(data / made.name)
        making.rmdir()
        sync_directory(data)
    except BackupError as error:
        raise click.ClickException(f"{error}; nothing was made") from error
    except (OSError, BootstrapError) as error:
        raise click.ClickException(f"{data}: {error}; nothing was made") from error
    finally:
        shutil.rmtree(making, ignore_errors=True)
        if not existed and data.exists() and not any(data.iterdir()):
            data.rmdir()
