"""Compares durable writes of 3 and of 64 clients with ZooKeeper, etcd and redis-server.

    python benchmarks/writes.py [--rounds 7] [--seconds 1] [--service etcd] [--quick]

Locks and configuration have few writers at a time, which share few batches; 64 writers share large
ones.  Each client has one write in flight.  The clients of ZooKeeper and etcd are spread over three
servers, and send `setData` or a put with 100 bytes.  redis-server runs alone and syncs before each
reply, so redis-benchmark sends its SETs to that one server, and to Comitia's leader.

Both systems share this machine's cores and disk with the load generator, and one at a time is under
load.  Every second round runs in reverse order.  A figure is the median of its rounds, and a ratio
is the median of the rounds' ratios.  Debian's packages zookeeper, etcd-server and redis-server
provide the originals.
"""

from __future__ import annotations

import platform
import shutil
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median

from cluster import Result, middle, redis_benchmark
from harness import CLIENTS, ComitiaLauncher, argument_parser

import frontends
from comitia import extension
from comitia.bench.launchers import RedisLauncher, ServerLauncher, ZooKeeperLauncher

FEW_CLIENTS = 3
SETS_PER_S = {FEW_CLIENTS: 2_000, CLIENTS: 20_000}
"""For each number of clients, a typical rate: redis-benchmark needs a count instead of a time."""
ORIGINALS = frontends.ORIGINALS | {
    "redis": (
        shutil.which("redis-server") and shutil.which("redis-benchmark"),
        lambda directory: RedisLauncher(directory, 1, RedisLauncher.SYNC_EVERY_WRITE),
    )
}
COLUMNS = "service|clients|ratio|lowest and highest round|per second|p50 in ms|p99 in ms"

Load = Callable[[int], Result]
"""Lets this many clients write for one round."""


def prepare(servers: ServerLauncher, service: str, seconds: float) -> Load:
    """Make `servers` ready for the writes of `service`, and return their load."""
    if service == "redis":
        port = servers.ports[servers.leader() if isinstance(servers, ComitiaLauncher) else 0]
        return lambda clients: redis_benchmark(
            port, "set", int(SETS_PER_S[clients] * seconds), clients=clients
        )
    frontends.create_keys(servers, service)
    write = partial(frontends.measure, servers, service, "write")
    if isinstance(servers, ZooKeeperLauncher):
        for clients in (CLIENTS, CLIENTS, FEW_CLIENTS):
            write(frontends.JAVA_WARM_UP_S * min(1, seconds), clients)
    return lambda clients: Result(*write(seconds, clients)[:3])


def compare(service: str, ours: Load, theirs: Load, rounds: int) -> None:
    """Print a row for each number of clients; a cell has Comitia's figure, then the original's."""
    turns = [(load, clients) for clients in (FEW_CLIENTS, CLIENTS) for load in (ours, theirs)]
    found: dict[tuple[Load, int], list[Result]] = {turn: [] for turn in turns}
    for round in range(rounds):
        for load, clients in turns if round % 2 == 0 else reversed(turns):
            found[load, clients].append(load(clients))
    for clients in (FEW_CLIENTS, CLIENTS):
        pairs = zip(found[ours, clients], found[theirs, clients], strict=True)
        ratios = sorted(our.rate / their.rate for our, their in pairs)
        our, their = middle(found[ours, clients]), middle(found[theirs, clients])
        print(
            f"| {service} | {clients} | {median(ratios):.2f} | {ratios[0]:.2f} to {ratios[-1]:.2f} "
            f"| {our.rate:,.0f} / {their.rate:,.0f} | {our.p50_ms:.1f} / {their.p50_ms:.1f} "
            f"| {our.p99_ms:.1f} / {their.p99_ms:.1f} |",
            flush=True,
        )


def main() -> None:
    """Compare each service whose original is installed."""
    parser = argument_parser(__doc__)
    parser.add_argument("--service", choices=list(ORIGINALS), help="only this service")
    parser.add_argument("--rounds", type=int, default=7, help="how often each load is run")
    parser.add_argument("--seconds", type=float, default=1.0, help="how long each load lasts")
    parser.add_argument("--quick", action="store_true", help="one round of 0.2 seconds")
    arguments = parser.parse_args()
    rounds, seconds = (1, 0.2) if arguments.quick else (arguments.rounds, arguments.seconds)
    print(f"Comitia runs on Python {platform.python_version()}, {sys.executable}")
    print(f"Its extension in C is {extension.described()}")
    print(f"| {COLUMNS.replace('|', ' | ')} |", flush=True)
    for service in [arguments.service] if arguments.service else ORIGINALS:
        installed, launch = ORIGINALS[service]
        if not installed:
            print(f"{service} is not installed: apt install zookeeper etcd-server redis-server")
            continue
        with (
            tempfile.TemporaryDirectory(dir=".") as directory,
            ComitiaLauncher(Path(directory), service) as ours,
            launch(Path(directory)) as theirs,
        ):
            loads = [prepare(servers, service, seconds) for servers in (ours, theirs)]
            compare(service, *loads, rounds)


if __name__ == "__main__":
    main()
