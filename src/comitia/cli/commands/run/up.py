"""`comitia up`: a cluster on this machine, with one process per node."""

from __future__ import annotations

import os
import signal
import socket
import tempfile
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from pathlib import Path
from types import FrameType

import click

from comitia.clients.admin import credentials
from comitia.kernel import Protocol
from comitia.node.admin.status import Status
from comitia.node.config import ConfigError, invisible_in, pairs, passwords_in
from comitia.node.storage import identity as papers
from comitia.node.storage.snapshots import SnapshotError
from comitia.node.storage.wal import identity_in
from comitia.node.storage.wal_segment import Corrupt, Identity
from comitia.ops.local_cluster import (
    OUTDATED,
    START_S,
    LocalCluster,
    LocalGateway,
    NodeFailed,
    Ports,
)

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
FIRST_PAUSE_S, LAST_PAUSE_S = 1.0, 60.0
"""How long a node that ended stays down: twice as long each time, unless it ran for a while."""
STEADY_S = 60.0
DASHBOARD_PORT_OFFSET = 249
"""The distance of the dashboard's port from the first Redis port."""
FRONTEND_PORT_OFFSETS = {"zookeeper": 300, "etcd": 400}
"""The distance of a front door's ports from the Redis ports, unless --doors says otherwise."""


class StopRequested(Exception):
    """The user wants the cluster to stop."""


@click.command(epilog="Example: comitia up --nodes 5 --data /tmp/five")
@click.option(
    "--nodes",
    type=click.IntRange(1, 49),
    help="How many, in a new cluster.  [default: 3; with pbft: 4]",
)
@click.option(
    "--protocol", help="The protocol of a new cluster: see `comitia serve`.  [default: raft]"
)
@click.option(
    "--options",
    default="",
    envvar="COMITIA_OPTIONS",
    metavar="NAME=VALUE,...",
    help="Options of the protocol, the same at every start.",
)
@click.option(
    "--data",
    default="comitia-data",
    show_default=True,
    help="The folder with the data of all nodes.",
)
@click.option(
    "--reads",
    default="lease",
    type=click.Choice(["lease", "index", "stale"]),
    help="How reads are answered: under a lease, after asking a majority, or from the copy that "
    "is at hand, however old.",
)
@click.option(
    "--port",
    default=7001,
    show_default=True,
    type=click.IntRange(1, 65535 - 249),
    help="The first node's Redis port.  Ports for peers begin 100 above it, those for HTTP 200; "
    "the dashboard's is 249 above; ZooKeeper's begin 300 above it, and etcd's 400.",
)
@click.option(
    "--doors",
    default="",
    envvar="COMITIA_DOORS",
    metavar="NAME=PORT,...",
    help="Moves a front door to another port of the first node, or closes it: "
    "zookeeper=2181,etcd=off.",
)
@click.option("--chaos", is_flag=True, help="The dashboard may kill and pause nodes.")
@click.option(
    "--tls", type=click.Path(path_type=Path), envvar="COMITIA_TLS", metavar="FOLDER",
    help="Encrypt all connections, by certificates as `comitia tls init FOLDER` makes them.",
)  # fmt: skip
@click.option(
    "--password-file", metavar="FILE", envvar="COMITIA_PASSWORD_FILE",
    help="Clients need the password in it; or set COMITIA_PASSWORD.",
)  # fmt: skip
def command(
    nodes: int | None,
    protocol: str | None,
    options: str,
    data: str,
    reads: str,
    port: int,
    doors: str,
    tls: Path | None,
    chaos: bool,
    password_file: str | None,
) -> None:
    """Run a cluster on this machine until Ctrl-C.

    The same command starts it again with its data.
    """
    from comitia.frontends.registry import further_doors, min_cluster_size
    from comitia.ops.temporary_cluster import protocol_options

    held = stored_identities(Path(data))
    settings = {"protocol": protocol or "raft", "reads": reads}
    if held:
        identity = next(iter(held.values()))
        settings["cluster"] = identity.cluster
        settings["protocol"] = protocol or identity.protocol
    served = servable_protocol(settings["protocol"])
    size = cluster_size(Path(data), nodes, held) if held else nodes or min_cluster_size(served)
    # Where members may lie the first port is the gateway's, which trusts no single member.
    gated = served.lies is not None
    try:
        settings["options"] = protocol_options(served, options)
        chosen = parse_frontend_ports(doors, further_doors(served))
        passwords = passwords_in(password_file or "", os.environ)
    except ConfigError as error:
        raise click.ClickException(str(error)) from error
    credentials.password = next(iter(passwords), "")
    if warning := invisible_in(passwords):
        click.echo(f"  warning: {warning}")
    ports = {
        id + 1: Ports(port + gated + id, port + 100 + id, port + 200 + id) for id in range(size)
    }
    if tls is not None:
        settings["tls"] = str(tls)
        trust_certificates(tls, [*(f"n{id + 1}" for id in range(size)), *(["c1"] if gated else [])])
    if password_file is not None:
        settings["password_file"] = password_file
    cluster = LocalCluster(Path(data), ports, settings)
    cluster.doors = {name: at for name, at in chosen.items() if at is not None}
    gateway = LocalGateway(cluster, port) if gated else None
    others = [cluster.door(name, id) for name in cluster.doors for id in ports]
    used = [port, *(each for at in ports.values() for each in at), *others]
    check_ports(used)
    check_writable(Path(data))
    unnamed = [name for name in further_doors(served) if name not in chosen]
    cluster.doors |= default_frontend_ports(unnamed, port, size, used)
    for number in STOP_SIGNALS:
        signal.signal(number, _stop)
    try:
        cluster.start_all()
        show(cluster, gateway)
        show_dashboard(cluster, port + DASHBOARD_PORT_OFFSET, chaos)
        Supervisor(cluster, gateway).watch()
    except StopRequested:
        click.echo("\n  stopping ...", nl=False)
    except (NodeFailed, OSError) as error:
        raise click.ClickException(str(error)) from error
    finally:
        clean = cluster.stop()
    click.echo(" stopped; the data are in " + data if clean else " some nodes had to be killed")


def parse_frontend_ports(text: str, offered: Collection[str]) -> dict[str, int | None]:
    """Return the ports in `name=port,name=off`, each of an `offered` door.  Raises ConfigError."""
    found: dict[str, int | None] = {}
    for name, port in pairs(text).items():
        if port == "off" and (name in offered or name in FRONTEND_PORT_OFFSETS):
            found[name] = None
        elif name not in offered:
            there = f"there are {', '.join(offered)}" if offered else "there is none"
            raise ConfigError(f"--doors {name}={port}: beside the Redis port {there}")
        elif not port.isdecimal() or not 0 < int(port) < 65536 - 49:
            raise ConfigError(f"--doors {name}={port}: want the first node's port, or off")
        else:
            found[name] = int(port)
    return found


def default_frontend_ports(
    names: Iterable[str], port: int, size: int, used: Sequence[int]
) -> dict[str, int]:
    """Return the first port of each door whose usual ports are free.

    The user has not asked for these doors, so the cluster also starts without them, and says so.
    """
    found = {}
    for name in (name for name in names if name in FRONTEND_PORT_OFFSETS):
        wanted = range(
            port + FRONTEND_PORT_OFFSETS[name], port + FRONTEND_PORT_OFFSETS[name] + size
        )
        if taken := [each for each in wanted if each in used or bind_error(each)]:
            click.echo(f"  no {name}: port {taken[0]} is not free; choose one: --doors {name}=PORT")
        else:
            found[name] = wanted[0]
    return found


def trust_certificates(folder: Path, names: Sequence[str]) -> None:
    """Trust the authority in `folder`, which has certified `names`.  Raises ClickException."""
    from comitia.node.tls.certificates import CertificateError, trusting

    lacking = [name for name in names if not (folder / name).is_dir()]
    if lacking:
        raise click.ClickException(
            f"{folder} has no certificate of {', '.join(lacking)}; make them: comitia tls init "
            f"{folder} {' '.join(lacking)}"
        )
    try:
        credentials.tls = trusting(folder)
    except CertificateError as error:
        raise click.ClickException(str(error)) from error


def _stop(number: int, frame: FrameType | None) -> None:
    for other in STOP_SIGNALS:  # stopping takes some seconds at most, and must not be interrupted
        signal.signal(other, signal.SIG_IGN)
    raise StopRequested


def stored_identities(data: Path) -> dict[int, Identity]:
    """Return whose logs `data` holds, by the number of each folder.  Raises ClickException."""
    try:
        found = {
            int(path.name[1:]): identity_in(path / "wal")
            for path in data.glob("n*")
            if path.name[1:].isdecimal()
        }
    except (Corrupt, OSError) as error:
        raise click.ClickException(f"{error}; see docs/operations.md, After a crash") from error
    return {id: held for id, held in sorted(found.items()) if held is not None}


def cluster_size(data: Path, nodes: int | None, held: dict[int, Identity]) -> int:
    """Return how many nodes to start.  Raises ClickException if the data belong to another number
    of nodes.

    A node with a missing folder may be started: the others refuse it until it is replaced.
    """
    try:
        known = [papers.read(data / f"n{id}") for id in held]
    except (SnapshotError, OSError) as error:
        raise click.ClickException(f"{error}; see docs/operations.md, After a crash") from error
    founders = {id for each in known if each is not None for id, _ in each.founders}
    size = len({*range(1, max(held) + 1), *founders})
    lost = [f"n{id}" for id in range(1, size + 1) if id not in held]
    if 2 * len(lost) >= size:
        raise click.ClickException(
            f"{data} lacks {', '.join(lost)}, and the rest is not a majority; make a new cluster "
            f"of what they hold: comitia rescue {data} --data NEW"
        )
    if nodes not in (None, size):
        raise click.ClickException(
            f"{data} holds {size} nodes ({', '.join(f'n{id}' for id in held)}); start it with "
            f"--nodes {size}, or choose another --data"
        )
    return size


def servable_protocol(name: str) -> Protocol:
    """Return the protocol with this name.  Raises UsageError if it does not serve clients."""
    from comitia.cli.support.object_names import protocol_named
    from comitia.frontends.registry import server_factory

    try:
        return server_factory(protocol_named(name))[0]
    except LookupError as error:
        raise click.UsageError(str(error)) from error


def check_ports(ports: Iterable[int]) -> None:
    """Raise ClickException when a port is taken."""
    for port in ports:
        if reason := bind_error(port):
            raise click.ClickException(
                f"port {port} is taken ({reason}); is a cluster running "
                "already? A second one needs other ports and a folder of its own: "
                "comitia up --port PORT --data FOLDER"
            )


def check_writable(data: Path) -> None:
    """Make the folder `data`.  Raises ClickException when this user cannot write to it."""
    try:
        data.mkdir(parents=True, exist_ok=True)
        tempfile.TemporaryFile(dir=data).close()
    except OSError as error:
        raise click.ClickException(
            f"{data} cannot hold the data ({error.strerror}); choose a folder: "
            "comitia up --data FOLDER"
        ) from error


def bind_error(port: int) -> str | None:
    """Return why no node can listen at `port`; None if one can."""
    with socket.socket() as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            sock.bind(("127.0.0.1", port))
        except OverflowError:
            return "ports end at 65535"
        except OSError as error:
            return error.strerror
    return None


def show(cluster: LocalCluster, gateway: LocalGateway | None = None) -> None:
    """Show the progress of starting nodes, then how to use them.  Raises NodeFailed."""
    up: list[Status] = []
    click.echo("  ", nl=False)
    for status in await_nodes(cluster):
        up.append(status)
        click.echo(f"n{status.node} {'✔' if status.outside is None else '✘'}  ", nl=False)
    if not up:
        raise NodeFailed(f"no node serves; see {cluster.log(cluster.ids[0])}")
    newest = max(up, key=lambda status: status.epoch)
    leads = f"leader n{newest.leader} · term {newest.epoch}" if newest.led else "no leader needed"
    click.echo(f" {newest.protocol} · {leads}")
    ports = list(cluster.ports.values())
    redis = " ".join(str(each.redis) for each in ports)
    if gateway is not None:
        gateway.start()
        gateway.wait_until_served()
        redis = f"{gateway.port} (asks all, believes no single one)"
    click.echo(f"  redis 127.0.0.1:{redis}     http {ports[0].http}-{ports[-1].http}")
    for name in cluster.doors:
        at = " ".join(str(cluster.door(name, id)) for id in cluster.ids)
        click.echo(f"  {name} 127.0.0.1:{at}")
    pids = "  ".join(f"n{id} {process.pid}" for id, process in cluster.processes.items())
    click.echo(f"  processes {pids}")
    at = "" if ports[0].http == 7201 else f" --node 127.0.0.1:{ports[0].http}"
    for status in up:
        if status.outside is not None:
            click.echo(f"  n{status.node} waits: {status.outside}")
    port = ports[0].redis if gateway is None else gateway.port
    if (tls := cluster.settings.get("tls")) is not None:
        at += f" --tls {tls}"
    secure = "" if tls is None else f"--tls --cacert {tls}/ca.crt "
    click.echo(f"  try:  redis-cli {secure}-p {port} set x 1    |   comitia status{at}")


def show_dashboard(cluster: LocalCluster, port: int, chaos: bool) -> None:
    """Serve the cluster's page, and print its address; without its port the cluster runs on."""
    from comitia.explorer.dashboard import Dashboard
    from comitia.explorer.server import listen_on

    try:
        listener = listen_on(port)
    except OSError as error:
        click.echo(f"  no dashboard: port {port} is taken ({error.strerror})")
        return

    def tell(number: signal.Signals) -> Callable[[int], None]:
        return lambda id: cluster.processes[id].send_signal(number)

    acts = {"kill": signal.SIGKILL, "pause": signal.SIGSTOP, "resume": signal.SIGCONT}
    redis = "" if cluster.gateway is None else f"127.0.0.1:{cluster.gateway.port}"
    dashboard = Dashboard(
        [cluster.http(id) for id in cluster.ids],
        redis,
        {name: tell(number) for name, number in acts.items()} if chaos else None,
    )
    dashboard.serve_beside(listener)
    click.echo(f"  dashboard http://127.0.0.1:{port}{dashboard.path}")


def await_nodes(cluster: LocalCluster) -> Iterator[Status]:
    """Yield the status of each node that serves, or waits in vain.  Raises NodeFailed."""
    deadline_s = time.monotonic() + START_S
    missing = list(cluster.processes)
    while missing:
        for id in list(missing):
            if cluster.processes[id].poll() == OUTDATED:
                missing.remove(id)  # set by the keeper of the nodes
            elif (status := cluster.serving(id) or _refused(cluster, id)) is not None:
                missing.remove(id)
                yield status
        if missing and time.monotonic() > deadline_s:
            late = ", ".join(f"n{id}" for id in missing)
            raise NodeFailed(f"{late} did not come up in {START_S:.0f} s; see `comitia status`")
        time.sleep(0.05)


def _refused(cluster: LocalCluster, id: int) -> Status | None:
    """Return the report of node `id` about itself if the others refuse it."""
    status = cluster.status(id)
    if status is None or status.outside is None:
        return None
    return status if any(peer.refused for peer in status.peers) else None


class Supervisor:
    """Restarts nodes that end, after a pause that grows while they keep failing."""

    def __init__(self, cluster: LocalCluster, gateway: LocalGateway | None = None) -> None:
        self._cluster, self._gateway = cluster, gateway
        self._pauses_s: dict[int, float] = {}
        self._due_s: dict[int, float] = {}

    def watch(self) -> None:
        """Watch the nodes until Stop."""
        # Python drops an exception that a signal raises in a finalizer, but `_stop` leaves a trace.
        while signal.getsignal(signal.SIGTERM) is not signal.SIG_IGN:
            self.look()
            time.sleep(0.2)
        raise StopRequested

    def look(self) -> None:
        """Take note of ended nodes, and start those whose pause is over."""
        cluster, now_s = self._cluster, time.monotonic()
        for id, process in list(cluster.processes.items()):
            if id not in self._due_s and (code := process.poll()) is not None:
                self._ended(id, code, now_s - cluster.started_s[id])
        for id, due_s in list(self._due_s.items()):
            if due_s <= now_s:
                del self._due_s[id]
                cluster.start(id)
        gateway = self._gateway
        if gateway is not None and gateway.process is not None and gateway.process.poll():
            click.echo(f"  the gateway ended, see {gateway.log}; started again")
            gateway.start()
            time.sleep(FIRST_PAUSE_S)

    def _ended(self, id: int, code: int, lasted_s: float) -> None:
        cause = signal.Signals(-code).name if code < 0 else f"code {code}"
        if code == OUTDATED:
            click.echo(f"  n{id} ended and stays down: {self._cluster.tail(id, 1)}")
            del self._cluster.processes[id]
            return
        before_s = 0.0 if lasted_s > STEADY_S else self._pauses_s.get(id, 0.0)
        pause_s = self._pauses_s[id] = min(max(FIRST_PAUSE_S, 2 * before_s), LAST_PAUSE_S)
        click.echo(
            f"  n{id} ended ({cause}), see {self._cluster.log(id)}; started again in {pause_s:g} s"
        )
        self._due_s[id] = time.monotonic() + pause_s
