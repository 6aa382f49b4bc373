"""`comitia import`: the data of a Redis or Valkey server, of ZooKeeper, or of etcd."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from comitia.cli._loop import run
from comitia.cli._migrating import SCHEME, copy_tree, import_snapshot, ports_of, tree_options
from comitia.cli._nodes import address, entry_options, output_option
from comitia.cli._signals import stopping_like_ctrl_c
from comitia.cli._tally import Stopped
from comitia.wire.bolt import is_bolt

if TYPE_CHECKING:
    from comitia.cli._moving import Moving
    from comitia.cli._redis_files import Source

SHOWN_S = 0.2
ZOOKEEPER_FILES = (b"ZKSN", b"ZKLG")
"""The first bytes of ZooKeeper's snapshots and logs."""


@click.command(epilog="Example: comitia import /var/lib/redis/dump.rdb")
@click.argument("source")
@click.option(
    "--target",
    "targets",
    multiple=True,
    type=address,
    metavar="HOST:PORT",
    help="A Redis, ZooKeeper or etcd port of the cluster, whichever SOURCE needs.  May be given "
    "often: if one does not answer, the next does.  [default: those of `comitia up`]",
)
@click.option(
    "--replace",
    is_flag=True,
    help="Overwrite Redis keys and ZooKeeper nodes that the cluster has already.",
)
@tree_options
@entry_options
@output_option
def command(
    source: str,
    targets: tuple[str, ...],
    replace: bool,
    digest_file: Path | None,
    catch_up: int,
    output: str,
) -> None:
    """Copy the data of Redis, ZooKeeper or etcd into a cluster.

    \b
    SOURCE is one of:
      a dump.rdb, an append-only file or the folder appendonlydir of Redis or Valkey
      zookeeper://HOST:PORT[/PATH], a running ZooKeeper
      a file that `etcdctl snapshot save` has written

    After an interruption run the same command again: it adds only what is missing.

    The exit code is 1 if the cluster does not have all data of SOURCE.
    """
    if source.startswith(SCHEME):
        copy_tree(
            source, targets, inward=True, digest_file=digest_file, replace=replace,
            catch_up=catch_up, output=output,
        )  # fmt: skip
        return
    if "://" in source:
        raise click.UsageError(
            f"{source}: only ZooKeeper is read while it runs ({SCHEME}HOST:PORT); import the file "
            "that `redis-cli --rdb FILE` or `etcdctl snapshot save FILE` writes"
        )
    file = click.Path(path_type=Path, exists=True).convert(source, None, None)
    assert isinstance(file, Path)
    try:
        if _is_of_etcd(file):
            import_snapshot(file, targets, output)
        else:
            _import_redis(file, ports_of("redis", targets), replace, output)
    except OSError as error:
        raise click.ClickException(f"{error.filename or file}: {error.strerror}") from error


def _is_of_etcd(file: Path) -> bool:
    """Return whether `file` is a database of etcd.  Raises ClickException for related files."""
    head = b""
    if file.is_file():
        with file.open("rb") as opened:
            head = opened.read(64)
    if head.startswith(ZOOKEEPER_FILES) or any(file.glob("version-2")) or file.name == "version-2":
        raise click.ClickException(
            f"{file} holds data of ZooKeeper, which only a running server can give: start one on "
            f"them, and import {SCHEME}HOST:PORT"
        )
    if (file / "member" / "snap").is_dir():
        raise click.ClickException(
            f"{file} is a data folder of etcd, whose database may lack the last writes: import the "
            "file that `etcdctl snapshot save FILE` writes"
        )
    return is_bolt(head)


def _import_redis(file: Path, targets: Sequence[str], replace: bool, output: str) -> None:
    """Copy the keys in a file of Redis; each appears at once and whole.  Raises OSError."""
    from comitia.cli._moving import Moving
    from comitia.cli._redis_files import Source, Unreadable
    from comitia.net.peers.book import Address

    try:
        source = Source(file)
        moving = Moving([Address.parse(target) for target in targets], replace)
        with stopping_like_ctrl_c(), Shown(source, moving) as shown:
            run(moving.run(source.items(), shown.update))
    except Unreadable as error:
        raise click.ClickException(str(error)) from error
    except Stopped as error:
        raise click.ClickException(
            f"{error}\n{moving.moved:,} keys were copied; run the same command again to continue"
        ) from error
    except KeyboardInterrupt:
        click.echo(
            f"stopped: {moving.moved:,} keys were copied; run the same command again to continue",
            err=True,
        )
        sys.exit(130)
    _tell(source, moving, output)
    if source.damage or source.failed or moving.lost:
        sys.exit(1)


class Shown:
    """A progress bar, if standard error is a terminal."""

    def __init__(self, source: Source, moving: Moving) -> None:
        from rich.console import Console
        from rich.progress import BarColumn, Progress, TextColumn, TimeRemainingColumn

        console = Console(stderr=True)
        self._source, self._moving, self._next_s = source, moving, 0.0
        self._progress = Progress(
            TextColumn("{task.percentage:3.0f}%"), BarColumn(), TextColumn("{task.description}"),
            TimeRemainingColumn(), console=console, disable=not console.is_terminal,
        )  # fmt: skip
        self._task = self._progress.add_task("", total=max(source.size, 1))

    def __enter__(self) -> Shown:
        self._progress.start()
        return self

    def __exit__(self, *_: Any) -> None:
        self._next_s = 0
        self.update()
        self._progress.stop()

    def update(self) -> None:
        """Show the progress, unless that was done a moment ago."""
        now_s = time.monotonic()
        if now_s >= self._next_s:
            self._next_s = now_s + SHOWN_S
            text = f"{self._moving.moved:,} keys copied"
            self._progress.update(self._task, completed=self._source.read, description=text)


def _tell(source: Source, moving: Moving, output: str) -> None:
    """Print the result."""
    if output == "json":
        click.echo(
            json.dumps(
                {
                    "copied": moving.moved,
                    "there_already": moving.kept,
                    "expired": moving.ended,
                    "left_out": moving.lost,
                    "reasons": moving.left_out,
                    "without_effect": dict(source.failed),
                    "damage": source.damage or None,
                }
            )
        )
        return
    click.echo(f"copied: {moving.moved:,}")
    if moving.others:
        click.echo(f"scripts and libraries of functions copied: {moving.others:,}")
    if moving.kept:
        click.echo(f"in the cluster already, not changed: {moving.kept:,} (--replace overwrites)")
    if moving.ended:
        click.echo(f"expired: {moving.ended:,}")
    if moving.lost:
        click.echo(f"not copied, because Comitia has nothing like it: {moving.lost:,}", err=True)
        for name, why in moving.left_out.items():
            click.echo(f"  {name}: {why}", err=True)
        if moving.lost > len(moving.left_out):
            click.echo("  ...", err=True)
    if source.failed:
        click.echo("commands of the append-only file that have no effect here:", err=True)
        for why, count in source.failed.most_common(10):
            click.echo(f"  {count:,} x {why}", err=True)
    if source.damage:
        click.echo(f"{source.damage}\nall that stands before was copied", err=True)
