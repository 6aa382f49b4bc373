"""Compares the ZooKeeper and etcd services with three servers of each original system.

    python benchmarks/frontends.py [--rounds 3] [--seconds 2] [--service zookeeper] [--quick]

64 clients are spread over the three members, and each has one request of 100 bytes in flight.
ZooKeeper's reads may be stale; its clients get close to a linearizable read by sending `sync`
first, so Comitia's read is compared with that pair.  An update is the transaction with which
Kubernetes writes an object; `writes.py` measures plain writes.  To measure the failover time, the
leader is killed, and clients of the other members try a write every 25 ms until one succeeds.

All systems have their default settings and sync their logs.  They share this machine's cores and
disk with the load generator, and take turns in alternating rounds: trust the ratios, not the
figures.  Debian's packages zookeeper and etcd-server provide the originals.
"""

from __future__ import annotations

import asyncio
import contextlib
import platform
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from itertools import cycle
from pathlib import Path
from random import Random
from statistics import median
from typing import NamedTuple

from harness import CLIENTS, ComitiaLauncher, argument_parser, loopback

from comitia.bench.drivers import etcd, zookeeper
from comitia.bench.drivers.interface import Driver
from comitia.bench.launchers import ZOOKEEPER_JAR, EtcdLauncher, ServerLauncher, ZooKeeperLauncher
from comitia.bench.load import run_load
from comitia.clients.errors import RequestError
from comitia.clients.etcd import EtcdClient
from comitia.clients.zookeeper import ZooKeeperClient
from comitia.system.addresses import Address

KEYS = 100
"""Each client cycles through this many keys of its own."""
VALUE = b"x" * 100
FAILOVER_TIMEOUT_S = 90
RETRY_S = 0.025
WARM_UP_S = 0.3
JAVA_WARM_UP_S = 4.0
"""Each load runs this long before it is measured, so that Java has compiled its code."""
LOADS = {"zookeeper": ("read", "sync and read"), "etcd": ("update", "read")}
RATIOS = {
    "zookeeper": [
        ("linearizable reads", "read", "sync and read", 3.0),
        ("reads after sync", "sync and read", "sync and read", 0.0),
        ("reads, stale in the original", "read", "read", 0.0),
    ],
    "etcd": [
        ("updates, as Kubernetes writes", "update", "update", 0.0),
        ("linearizable reads", "read", "read", 4.0),
    ],
}
"""The name of a ratio, Comitia's load, the original's load, and the target; 0 for none."""


class Figures(NamedTuple):
    """Requests per second, latencies, and the share of one core that the load generator used."""

    rate: float
    p50_ms: float
    p99_ms: float
    cpu_share: float


def zookeeper_driver(at: Address, load: str, keys: list[bytes]) -> Driver:
    encode = {
        "create": lambda path: zookeeper.create(path, VALUE),
        "write": lambda path: zookeeper.set_data(path, VALUE),
        "read": zookeeper.get_data,
        "sync and read": lambda path: zookeeper.sync(path) + zookeeper.get_data(path),
    }[load]
    requests = cycle([encode(b"/" + key) for key in keys])
    return zookeeper.ZooKeeperDriver(at, requests, 2 if load == "sync and read" else 1)


def etcd_driver(at: Address, load: str, keys: list[bytes]) -> Driver:
    if load == "update":
        return etcd.EtcdUpdateDriver(at, b"/registry/%d" % time.time_ns(), VALUE)
    if load == "read":
        return etcd.EtcdDriver(at, "Range", cycle([etcd.get(key) for key in keys]))
    return etcd.EtcdDriver(at, "Put", cycle([etcd.put(key, VALUE) for key in keys]))


def drivers(servers: ServerLauncher, frontend: str, load: str, clients: int) -> Iterator[Driver]:
    """Yield the connections of a load, spread over the three `servers`."""
    connect = zookeeper_driver if frontend == "zookeeper" else etcd_driver
    for number in range(clients):
        keys = [b"key-%03d-%03d" % (number, key) for key in range(KEYS)]
        yield connect(loopback(servers.ports[number % 3]), load, keys)


def measure(
    servers: ServerLauncher, frontend: str, load: str, seconds: float, clients: int = CLIENTS
) -> Figures:
    """Run one load for `seconds`, after a short warm-up."""
    connections = drivers(servers, frontend, load, clients)
    result = run_load(connections, seconds=seconds, warm_up_s=WARM_UP_S)
    return Figures(result.without_errors().rate, *result.percentiles(50, 99), result.cpu_share)


def create_keys(servers: ServerLauncher, frontend: str) -> None:
    """Wait until `servers` take writes, and create the keys of all clients."""
    servers.leader()
    asyncio.run(first_write(frontend, servers.ports))
    run_load(drivers(servers, frontend, "create", CLIENTS), round_trips=KEYS).without_errors()


async def first_write(frontend: str, ports: Sequence[int]) -> None:
    """Return once one of `ports` has acknowledged a write; new clients try every `RETRY_S`."""
    written, rng = asyncio.Event(), Random(1)

    def targets() -> list[Address]:
        return [*map(loopback, ports)]

    async def attempt() -> None:
        client = (
            ZooKeeperClient(targets, 30, rng)
            if frontend == "zookeeper"
            else EtcdClient(targets, rng)
        )
        try:
            if isinstance(client, ZooKeeperClient):
                await client.set_data(b"/key-000-000", VALUE)
            else:
                await client.call("kv/put", key=b"key-000-000", value=VALUE)
            written.set()
        except RequestError:
            return  # a later attempt may succeed
        finally:
            client.disconnect()

    attempts = []
    async with asyncio.timeout(FAILOVER_TIMEOUT_S):
        while not written.is_set():
            attempts.append(asyncio.create_task(attempt()))
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(written.wait(), RETRY_S)


def failover_s(servers: ServerLauncher, frontend: str) -> float:
    """Kill the leader; return the time until another member acknowledges a write."""
    leader = servers.leader()
    others = [port for member, port in enumerate(servers.ports) if member != leader]
    time.sleep(1)  # a member that has just started is still catching up
    began_s = time.perf_counter()
    servers.kill(leader)
    asyncio.run(first_write(frontend, others))
    took_s = time.perf_counter() - began_s
    servers.start(leader)
    servers.leader()
    return took_s


def compare(
    frontend: str, ours: ServerLauncher, theirs: ServerLauncher, rounds: int, seconds: float
) -> None:
    """Measure one service and its original, and print the figures and their ratios."""
    for servers in (ours, theirs):
        create_keys(servers, frontend)
    if isinstance(theirs, ZooKeeperLauncher):
        for load in LOADS[frontend]:
            measure(theirs, frontend, load, JAVA_WARM_UP_S * min(1, seconds))
    turns = [(servers, load) for load in LOADS[frontend] for servers in (ours, theirs)]
    found: dict[tuple[ServerLauncher, str], list[Figures]] = {turn: [] for turn in turns}
    for round in range(rounds):
        for servers, load in turns if round % 2 == 0 else reversed(turns):
            found[servers, load].append(measure(servers, frontend, load, seconds))
    print(f"\n{frontend} clients")
    for (servers, load), results in found.items():
        rate, p50_ms, p99_ms, cpu_share = map(median, zip(*results, strict=True))
        print(
            f"  {servers.name:10} {load:14} {rate:8,.0f}/s   p50 {p50_ms:6.2f} ms   "
            f"p99 {p99_ms:6.2f} ms   the load took {cpu_share:4.0%} of a processor"
        )
    for servers in (ours, theirs):
        times = sorted(failover_s(servers, frontend) for _ in range(rounds))
        span = f"{times[0]:.2f} to {times[-1]:.2f}"
        print(f"  {servers.name:10} {'failover':14} {median(times):8.2f} s   {span}")
    for name, our_load, their_load, target in RATIOS[frontend]:
        pairs = list(zip(found[ours, our_load], found[theirs, their_load], strict=True))
        ratios = sorted(our.rate / max(their.rate, 1) for our, their in pairs)
        p99 = median(our.p99_ms / their.p99_ms for our, their in pairs)
        print(
            f"  {name:30} {median(ratios):5.2f}x  {ratios[0]:.2f} to {ratios[-1]:.2f}   "
            f"p99 {p99:.2f}x{f'   (want {target})' if target else ''}"
        )


def launch_zookeeper(directory: Path) -> ZooKeeperLauncher:
    return ZooKeeperLauncher(directory, 3, ["-Xmx512m"], {"maxClientCnxns": 0})


ORIGINALS = {
    "zookeeper": (ZOOKEEPER_JAR.exists(), launch_zookeeper),
    "etcd": (shutil.which("etcd"), lambda directory: EtcdLauncher(directory, 3)),
}
"""For each service: whether its original is installed, and what launches that."""


def main() -> None:
    """Compare each service whose original is installed."""
    parser = argument_parser(__doc__)
    parser.add_argument("--service", choices=list(LOADS), help="only this service")
    parser.add_argument("--rounds", type=int, default=3, help="how often each load is run")
    parser.add_argument("--seconds", type=float, default=2.0, help="how long each load lasts")
    parser.add_argument("--quick", action="store_true", help="one round of half a second")
    arguments = parser.parse_args()
    rounds, seconds = (1, 0.5) if arguments.quick else (arguments.rounds, arguments.seconds)
    print(f"Comitia runs on Python {platform.python_version()}, {sys.executable}")
    for frontend, (installed, launch) in ORIGINALS.items():
        if arguments.service not in (None, frontend):
            continue
        if not installed:
            print(f"\n{frontend} is not installed: apt install zookeeper etcd-server")
            continue
        with (
            tempfile.TemporaryDirectory(dir=".") as directory,
            ComitiaLauncher(Path(directory), frontend) as ours,
            launch(Path(directory)) as theirs,
        ):
            compare(frontend, ours, theirs, rounds, seconds)


if __name__ == "__main__":
    main()
