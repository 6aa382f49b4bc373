"""The options and steps that `comitia import`, `compare` and `export` share."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from comitia.cli.support.node_options import TLS_PATH, address
from comitia.clients.admin import credentials
from comitia.ops.migrate.differences import listing
from comitia.ops.migrate.report import MigrationError, MigrationReport
from comitia.system.event_loop import run
from comitia.text_files import TextError, text_in
from comitia.wire.etcd.bolt import is_bolt

if TYPE_CHECKING:
    from comitia.ops.migrate.etcd.transfer import EtcdEndpoints

F = TypeVar("F", bound=Callable[..., Any])

SCHEME = "zookeeper://"
FIRST_PORTS = {"redis": 7001, "zookeeper": 7301, "etcd": 7401}
"""The ports of the first node of `comitia up`."""


def ports_of(door: str, given: Sequence[str]) -> Sequence[str]:
    """Return the `given` addresses of a front door, or else those of `comitia up`."""
    return given or [f"127.0.0.1:{FIRST_PORTS[door] + node}" for node in range(3)]


digest_option = click.option(
    "--digest-file",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    metavar="FILE",
    help="ZooKeeper: a file with one USER:PASSWORD a line, for nodes that ACLs protect.",
)


def source_options(command: F) -> F:
    """Declare the options that complete a SOURCE, and name the cluster."""
    targets = click.option(
        "--target",
        "targets",
        multiple=True,
        type=address,
        metavar="HOST:PORT",
        help="A Redis, ZooKeeper or etcd port of the cluster, whichever SOURCE needs.  May be "
        "given often: if one does not answer, the next does.  [default: those of `comitia up`]",
    )
    log_dir = click.option(
        "--log-dir",
        type=click.Path(path_type=Path, exists=True, file_okay=False),
        metavar="FOLDER",
        help="ZooKeeper's files: its dataLogDir, if it has one.",
    )
    subtree = click.option(
        "--subtree", metavar="PATH", help="ZooKeeper: take only this node and all below it."
    )
    return targets(digest_option(log_dir(subtree(command))))


@dataclass(frozen=True, kw_only=True)
class Migration:
    """An import into a cluster, or only the comparison with which an import ends."""

    source: str
    targets: Sequence[str]
    digest_file: Path | None
    log_dir: Path | None
    subtree: str | None
    output: str
    copying: bool
    replace: bool = False

    def run(self) -> None:
        """Print the result, and exit with code 1 if the cluster differs from the source."""
        from comitia.ops.migrate.zookeeper.data_directory import is_zookeeper_data

        if self.source.startswith(SCHEME):
            self._zookeeper(None)
            return
        if "://" in self.source:
            raise click.UsageError(
                f"{self.source}: only ZooKeeper is read while it runs ({SCHEME}HOST:PORT); name "
                "the file that `redis-cli --rdb FILE` or `etcdctl snapshot save FILE` writes"
            )
        file = click.Path(path_type=Path, exists=True).convert(self.source, None, None)
        assert isinstance(file, Path)
        try:
            if is_zookeeper_data(file):
                self._zookeeper(file)
            elif self.subtree or self.log_dir:
                raise click.UsageError(f"--subtree and --log-dir: {file} is not of ZooKeeper")
            elif _is_of_etcd(file):
                self._etcd(file)
            else:
                self._redis(file)
        except OSError as error:
            raise click.ClickException(f"{error.filename or file}: {error.strerror}") from error

    def _tally(self, things: str) -> MigrationReport:
        return MigrationReport(things, copying=self.copying, replacing=self.replace)

    def _redis(self, file: Path) -> None:
        from comitia.ops.migrate.redis.comparison import RedisComparison
        from comitia.ops.migrate.redis.files import RedisFiles
        from comitia.ops.migrate.redis.importer import RedisImporter, check_reachable
        from comitia.system.addresses import Address

        targets = [Address.parse(target) for target in ports_of("redis", self.targets)]
        tally = self._tally("keys")
        with tally.shown(self.output) as tell, closing(RedisFiles(file)) as source:

            def progress(step: str) -> None:
                tally.progress = f"{step} {source.read / max(source.size, 1):.0%}; "
                tell()

            if self.copying:
                moving = RedisImporter(targets, self.replace, tally)
                run(moving.run(source.items(), partial(progress, "copying")))
            else:
                run(check_reachable(targets))
            comparison = RedisComparison(targets)
            tally.differences = run(comparison.run(source.items(), partial(progress, "comparing")))
            if comparison.unlisted:
                report = tally.warnings if self.copying else tally.left_out
                report["keys that only the cluster has"] = comparison.unlisted
            failed = {why: f"{count:,} times" for why, count in source.failed.most_common()}
            tally.troubles += listing("commands whose effect is lacking", failed)
            tally.troubles += source.damage.splitlines()
            tally.facts = {"without_effect": dict(source.failed), "damage": source.damage or None}

    def _etcd(self, file: Path) -> None:
        from comitia.ops.migrate.etcd import snapshot_files, transfer

        tally = self._tally("keys")
        tally.replaceable = False
        with tally.shown(self.output) as tell:
            store, (snapshot, digest) = _store(self.targets), snapshot_files.read(file)
            if self.copying:
                transfer.load(store, snapshot, digest, tally, tell)
            else:
                tally.differences = transfer.compare(store, snapshot, tell)

    def _zookeeper(self, files: Path | None) -> None:
        from comitia.ops.migrate.zookeeper import data_directory
        from comitia.ops.migrate.zookeeper.import_client import ImportClient
        from comitia.ops.migrate.zookeeper.importer import SourceTree, TreeImporter

        hosts, root = _parted(self.source if files is None else "", self.subtree)
        digests, tally = _digests(self.digest_file), self._tally("nodes")
        link = ImportClient(
            ports_of("zookeeper", self.targets), [*_logins(), *digests], credentials.tls
        )
        with tally.shown(self.output) as tell, closing(link):
            if files is None:
                link.try_out()  # before the tree is read, which may take long
                trees = _trees()
                with trees.Ensemble(hosts, digests).client() as reading:
                    walk = trees.TreeReader(reading, tally, tell)
                    nodes = walk.nodes(root)
                source = SourceTree(nodes, root.encode(), knows_kinds=False, unread=walk.unread)
            else:
                nodes = data_directory.read(files, self.log_dir, tally, tell)
                if root.encode() not in nodes:
                    raise MigrationError(f"the source has no node {root}")
                source = SourceTree(nodes, root.encode(), knows_kinds=True)
                link.try_out()
            work = TreeImporter(source, link, tally, tell)
            tally.differences = work.run(digests, self.replace) if self.copying else work.compare()


def _is_of_etcd(file: Path) -> bool:
    """Return whether `file` is a database of etcd.  Raises ClickException for related files."""
    if (file / "member" / "snap").is_dir():
        raise click.ClickException(
            f"{file} is a data folder of etcd, whose database may lack the last writes: import the "
            "file that `etcdctl snapshot save FILE` writes"
        )
    if not file.is_file():
        return False
    with file.open("rb") as opened:
        return is_bolt(opened.read(64))


def _store(cluster: Sequence[str]) -> EtcdEndpoints:
    """Return the etcd ports of the cluster; without a password, a certificate is the identity."""
    from comitia.node.tls.certificates import CERTIFICATE, KEY
    from comitia.ops.migrate.etcd.transfer import EtcdEndpoints

    folder = click.get_current_context().meta.get(TLS_PATH)
    if credentials.tls and folder and not credentials.password and (folder / KEY).is_file():
        try:
            credentials.tls.load_cert_chain(folder / CERTIFICATE, folder / KEY, password="")
        except OSError as error:
            raise MigrationError(f"{folder}: no certificate and its key: {error}") from error
    return EtcdEndpoints(ports_of("etcd", cluster))


def _trees() -> Any:
    """Return the module that talks to a running ZooKeeper."""
    try:
        from comitia.ops.migrate.zookeeper import tree_copy
    except ModuleNotFoundError as error:
        raise click.ClickException(
            "talking to a running ZooKeeper needs kazoo: pip install 'comitia[zookeeper]'"
        ) from error
    return tree_copy


def _parted(url: str, subtree: str | None = None) -> tuple[str, str]:
    """Return the servers in `url`, and the root of the subtree that moves."""
    hosts, _, path = url.removeprefix(SCHEME).partition("/")
    if path.strip("/") and subtree:
        raise click.UsageError(f"{url} names a subtree already: leave out --subtree")
    root = "/" + (subtree or path).strip("/")
    if f"{root}/".startswith("/zookeeper/"):
        raise click.UsageError("/zookeeper describes the servers themselves, and does not move")
    return ",".join(map(address, hosts.split(","))) if url else "", root


def _logins() -> list[str]:
    """Return the identity that admits this client; with the cluster's password it passes ACLs."""
    user = "super" if credentials.user == "default" else credentials.user
    return [f"{user}:{credentials.password}"] if credentials.password else []


def export_tree(
    url: str,
    cluster: Sequence[str],
    *,
    digest_file: Path | None,
    replace: bool,
    catch_up: int,
    output: str,
) -> None:
    """Copy the cluster's tree to the ZooKeeper at `url`."""
    trees, (hosts, root), digests = _trees(), _parted(url), _digests(digest_file)
    ours = trees.Ensemble(
        ",".join(ports_of("zookeeper", cluster)), [*_logins(), *digests], credentials.tls
    )
    theirs, tally = trees.Ensemble(hosts, digests), MigrationReport("nodes", replacing=replace)
    with tally.shown(output) as tell, ours.client() as reading, theirs.client() as writing:
        trees.TreeCopier(reading, writing, tally, tell, digests, replace, catch_up).run(root)


def _digests(file: Path | None) -> list[str]:
    try:
        lines = text_in(file.read_bytes()).split("\n") if file else []
    except TextError as error:
        raise click.UsageError(f"{file}, {error}") from error
    for number, line in enumerate(lines, 1):
        if line.strip() and ":" not in line:
            raise click.UsageError(f"line {number} of {file} is not USER:PASSWORD")
    return [line for line in lines if line.strip()]


def export_snapshot(file: Path, cluster: Sequence[str], output: str) -> None:
    """Write the cluster's etcd keys into a snapshot file of etcd."""
    from comitia.ops.migrate.etcd import snapshot_files, transfer

    tally = MigrationReport("keys")
    with tally.shown(output) as tell:
        snapshot = transfer.download(_store(cluster), tally, tell)
        try:
            snapshot_files.write(file, snapshot)
        except OSError as error:
            raise MigrationError(f"{file}: not written: {error.strerror}") from error
