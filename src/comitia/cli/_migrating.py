"""The moves from and to ZooKeeper and etcd, as `comitia import` and `comitia export` offer them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, TypeVar

import click

from comitia.cli._nodes import address
from comitia.cli._tally import Stopped, Tally
from comitia.net.operators.remote import entry

F = TypeVar("F", bound=Callable[..., Any])

SCHEME = "zookeeper://"
FIRST_PORTS = {"redis": 7001, "zookeeper": 7301, "etcd": 7401}
"""The ports of the first node of `comitia up`."""


def ports_of(door: str, given: Sequence[str]) -> Sequence[str]:
    """Return the `given` addresses of a front door, or else those of `comitia up`."""
    return given or [f"127.0.0.1:{FIRST_PORTS[door] + node}" for node in range(3)]


def tree_options(command: F) -> F:
    """Declare the options for copying a ZooKeeper tree."""
    digests = click.option(
        "--digest-file",
        type=click.Path(path_type=Path, exists=True, dir_okay=False),
        metavar="FILE",
        help="ZooKeeper: a file with one USER:PASSWORD a line, for nodes that ACLs protect.",
    )
    catch_up = click.option(
        "--catch-up",
        default=1_000_000,
        show_default=True,
        type=click.IntRange(0),
        help="ZooKeeper: raise a node's version or sequence counter by at most this much.",
    )
    return digests(catch_up(command))


def copy_tree(
    url: str,
    cluster: Sequence[str],
    *,
    inward: bool,
    digest_file: Path | None,
    replace: bool,
    catch_up: int,
    output: str,
) -> None:
    """Copy the tree at `url` into the cluster if `inward`, and otherwise the other way round."""
    try:
        from comitia.cli._zookeeper_trees import RESERVED, Copy, Service
    except ModuleNotFoundError as error:
        raise click.ClickException(
            "moving a ZooKeeper tree needs kazoo: pip install 'comitia[zookeeper]'"
        ) from error

    hosts, _, path = url.removeprefix(SCHEME).partition("/")
    root, digests = "/" + path.strip("/"), _digests(digest_file)
    if f"{root}/".startswith(f"{RESERVED}/"):
        raise click.UsageError(f"{RESERVED} describes the servers themselves, and does not move")
    theirs = Service(",".join(map(address, hosts.split(","))), digests)
    own = [f"{entry.user}:{entry.password}"] if entry.password else []
    ours = Service(",".join(ports_of("zookeeper", cluster)), [*own, *digests], entry.tls)
    source, target = (theirs, ours) if inward else (ours, theirs)
    tally = Tally("nodes")
    with tally.shown(output) as tell, source.client() as reading, target.client() as writing:
        Copy(reading, writing, tally, digests, replace, catch_up).run(root, tell)


def _digests(file: Path | None) -> list[str]:
    lines = file.read_text(errors="replace").splitlines() if file else []
    for number, line in enumerate(lines, 1):
        if line and ":" not in line:
            raise click.UsageError(f"line {number} of {file} is not USER:PASSWORD")
    return list(filter(None, lines))


def import_snapshot(file: Path, cluster: Sequence[str], output: str) -> None:
    """Load a snapshot file of etcd into the cluster.  Raises OSError if it cannot be read."""
    from comitia.cli import _etcd_files, _etcd_stores

    tally = Tally("keys")
    with tally.shown(output) as tell:
        store = _etcd_stores.Store(ports_of("etcd", cluster))
        _etcd_stores.load(store, *_etcd_files.read(file), tally, tell)


def export_snapshot(file: Path, cluster: Sequence[str], output: str) -> None:
    """Write the cluster's etcd keys into a snapshot file of etcd."""
    from comitia.cli import _etcd_files, _etcd_stores

    tally = Tally("keys")
    with tally.shown(output) as tell:
        snapshot = _etcd_stores.take(_etcd_stores.Store(ports_of("etcd", cluster)), tally, tell)
        try:
            _etcd_files.write(file, snapshot)
        except OSError as error:
            raise Stopped(f"{file}: not written: {error.strerror}") from error
