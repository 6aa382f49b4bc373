"""`comitia serve`: runs one node of a cluster in the foreground."""

from __future__ import annotations

import faulthandler
import os
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from comitia.cli.support.logs import logs_to_stderr
from comitia.cli.support.object_loader import protocol_named
from comitia.cli.support.store_options import check_store, store_options
from comitia.node.config import DOORS, TABLES, Config, ConfigError, load, pairs, password_in
from comitia.node.listener_security_check import Unprotected, check_protected
from comitia.ops.local_cluster import OUTDATED
from comitia.system import gc as collector
from comitia.system.event_loop import run

if TYPE_CHECKING:
    from comitia.kernel import Protocol
    from comitia.service.server import Server


def _further_frontends() -> list[str]:
    """Return the names of the front ends that have no setting of their own."""
    with collector.paused():
        from comitia.frontends.registry import FRONTENDS

    return [name for name in FRONTENDS if name not in DOORS]


class ServeCommand(click.Command):
    """A command with the option `--NAME HOST:PORT` for every front end in the registry.

    The options are added on demand, because the registry takes long to import.
    """

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        """Return the options, with those of the further front ends before `--doors`."""
        params = super().get_params(ctx)
        at = [param.name for param in params].index("doors")
        further = [
            click.Option(
                [f"--{name}"], metavar="HOST:PORT", help=f"The address for {name} clients."
            )
            for name in _further_frontends()
        ]
        return [*params[:at], *further, *params[at:]]


@click.command(cls=ServeCommand, epilog="Example: comitia serve --config node1.toml")
@click.option("--config", "path", type=click.Path(path_type=Path), help="A TOML file.")
@click.option("--cluster", help="The cluster's name; nodes with another name are refused.")
@click.option("--node", type=int, help="This node's ID, from 1.")
@click.option(
    "--protocol",
    help="The protocol: raft, multipaxos, viewstamped, zab, pbft, caspaxos or abd; or MODULE:NAME "
    "for a log protocol of your own.",
)
@click.option("--data", help="This node's data directory.")
@click.option(
    "--reads",
    type=click.Choice(["lease", "index", "stale"]),
    help="How reads are served: under the leader's lease, with a read index that a majority "
    "confirms, or from the local replica, however stale.",
)
@click.option("--timeout-ms", type=int, help="How long a command may wait for the cluster.")
@click.option("--redis", metavar="HOST:PORT", help="Where Redis clients are served, or off.")
@store_options
@click.option("--zookeeper", metavar="HOST:PORT", help="The address for ZooKeeper clients.")
@click.option(
    "--zookeeper-max-request-bytes", type=int, help="The largest request, like jute.maxbuffer."
)
@click.option("--zookeeper-min-session-timeout-ms", type=int, help="The shortest session timeout.")
@click.option("--zookeeper-max-session-timeout-ms", type=int, help="The longest session timeout.")
@click.option("--etcd", metavar="HOST:PORT", help="The address for etcd clients.")
@click.option("--etcd-max-request-bytes", type=int, help="The largest request of an etcd client.")
@click.option("--etcd-max-txn-ops", type=int, help="The most operations of an etcd transaction.")
@click.option(
    "--etcd-auto-compaction-mode",
    type=click.Choice(["periodic", "revision"]),
    help="Whether the retention of etcd's history is a time or a number of revisions.",
)
@click.option(
    "--etcd-auto-compaction-retention",
    help="How much of etcd's history is kept: 30m, a number of hours or revisions, or 0 for all.",
)
@click.option("--etcd-quota-bytes", type=int, help="The most memory for etcd's data.")
@click.option("--zookeeper-quota-bytes", type=int, help="The most memory for ZooKeeper's data.")
@click.option("--sql-quota-bytes", type=int, help="The most disk space for SQL's data.")
@click.option("--couchdb-quota-bytes", type=int, help="The most disk space for CouchDB's data.")
@click.option("--redis-quota-bytes", type=int, help="The most bytes of Redis keys on disk.")
@click.option("--sql-memory-bytes", type=int, help="The most memory for SQL statements.")
@click.option("--sql-functions", metavar="MODULE:NAME", help="A function that adds SQL functions.")
@click.option(
    "--doors", metavar="NAME=HOST:PORT,...", help="The address of each front end, by its name."
)
@click.option("--peer", metavar="HOST:PORT", help="The address for other nodes.")
@click.option(
    "--http",
    metavar="HOST:PORT",
    help="The address for health checks, metrics, status and operations.",
)
@click.option(
    "--advertise",
    metavar="HOST:PORT",
    help="The address at which other nodes reach --peer, if it differs.",
)
@click.option(
    "--advertise-redis",
    metavar="HOST:PORT",
    help="The address at which clients reach --redis, if it differs.",
)
@click.option(
    "--advertise-doors",
    metavar="NAME=HOST:PORT,...",
    help="The addresses at which clients reach the front ends, if they differ.",
)
@click.option("--members", metavar="1=HOST:PORT,...", help="The initial members' peer addresses.")
@click.option("--keys", help="The directory of this node's key, for pbft: see `comitia keys`.")
@click.option("--tls", help="The directory of this node's certificate: see `comitia tls`.")
@click.option(
    "--tls-optional", is_flag=True, default=None,
    help="Also accept connections without TLS, while a cluster switches to it.",
)  # fmt: skip
@click.option(
    "--password-file", metavar="FILE", help="The file with the password of clients and operators."
)
@click.option(
    "--unprotected", is_flag=True, default=None,
    help="Accept other machines without encryption or password; for trusted networks only.",
)  # fmt: skip
@click.option("--options", metavar="NAME=VALUE,...", help="Options of the protocol.")
@click.option(
    "--trace", metavar="DIRECTORY", help="Record the node's steps here, for `comitia trace check`."
)
@click.option("--log", type=click.Choice(["text", "json"]), help="The format of log lines.")
@click.option(
    "--log-level",
    type=click.Choice(["debug", "info", "warning", "error"]),
    help="The lowest level that is logged.",
)
def command(path: Path | None, **flags: Any) -> None:
    """Run one node of a cluster until SIGTERM or Ctrl-C.

    Flags override COMITIA_* environment variables, which override the configuration file.
    """
    with collector.paused():
        from comitia.frontends.registry import keeps_log, server_factory
        from comitia.machines.redis.stored_machine import StoredRedis

    if not __debug__:
        raise click.UsageError("python -O removes the checks this program relies on; run without")
    try:
        for name in TABLES:
            flags[name] = None if flags[name] is None else pairs(flags[name])
        further = {name: flags.pop(name) for name in _further_frontends()}
        config = load(path, os.environ, flags, {n: at for n, at in further.items() if at})
        protocol = protocol_named(config.protocol)
        password = password_in(config.password_file, os.environ)
        check_protected(config, password, signed=protocol.keys is not None)
    except (ConfigError, Unprotected) as error:
        raise click.UsageError(str(error)) from error
    try:
        made, front = server_factory(protocol, config.reads, config.timeout_ms)
    except LookupError as error:
        raise click.UsageError(str(error)) from error
    # A member that has lost the library of its store starts all the same, and stalls only Redis.
    if not os.path.isdir(Path(config.data, StoredRedis.directory_name)):
        check_store(config.store, protocol)
    if config.reads != "stale" and keeps_log(protocol) and protocol.keys is None:
        # Byzantine protocols have no such option: no member may answer a read alone.
        config.options.setdefault("reads", config.reads)
    logs_to_stderr(config)
    run_member(config, made, front)


def run_member(config: Config, protocol: Protocol, front: Callable[[], Server]) -> None:
    """Run a member until it is stopped; if it cannot start, raise a ClickException with advice."""
    with collector.paused():
        from comitia.machines.file_owner import FileError
        from comitia.node.storage.identity import OutdatedDisk
        from comitia.service.member_process import run as serve

    faulthandler.enable(2)  # log a traceback if C code crashes, as it may without memory
    try:
        run(serve(config, protocol, front))
    except ConfigError as error:
        raise click.UsageError(str(error)) from error
    except OutdatedDisk as error:
        raise OutdatedDataError(f"{error}; do not start it again with these data") from error
    except _corruption_errors() as error:
        raise click.ClickException(
            f"{error}\nthis node cannot start from these data: {_replacement_advice(config)}"
        ) from error
    except FileError as error:
        raise click.ClickException(
            f"{error}\nstart this node again when the cause is removed; if a file is damaged or "
            f"lost, {_replacement_advice(config)}"
        ) from error
    except _startup_errors() as error:
        raise click.ClickException(str(error)) from error


def _replacement_advice(config: Config) -> str:
    """Return advice that destroys nothing: a stopped node cannot know what the others have."""
    rescue = "make a new cluster of all data that are left: comitia rescue"
    return (
        f"keep {config.data}, which may hold the only copy of some writes. Only if `comitia "
        "status` shows a majority that serves every service without this node, move the directory "
        f"aside, start the node again, and replace it: comitia members replace n{config.node}; "
        f"else {rescue}"
    )


class OutdatedDataError(click.ClickException):
    """The node's data directory is an outdated copy.

    This error has its own exit code, which tells a supervisor not to restart the node.
    """

    exit_code = OUTDATED


def _corruption_errors() -> tuple[type[Exception], ...]:
    """Return the exception classes that indicate a corrupt log or snapshot.

    This is a function so that their modules are imported only when needed.
    """
    from comitia.node.storage.snapshots import SnapshotError
    from comitia.node.storage.wal_segment import CorruptLog

    return CorruptLog, SnapshotError


def _startup_errors() -> tuple[type[Exception], ...]:
    """Return the exceptions that are printed as a message, without a traceback."""
    from comitia.node.listen_addresses import PortTaken
    from comitia.node.storage.durable_state import DirectoryLocked
    from comitia.node.transport.address_book import AddressBookError

    return (
        AddressBookError,
        PortTaken,
        DirectoryLocked,
        OSError,
        ValueError,
        TypeError,
    )
