"""Three Comitia nodes beside three servers of ZooKeeper and three of etcd, in one run: the ratios.

    python benchmarks/frontends.py [--rounds 3] [--seconds 2] [--door zookeeper] [--quick]

64 clients, spread over the three members, each wait for the answer to one request of 100 bytes.
ZooKeeper's reads may be stale; its clients get close to a linearizable read by sending `sync`
first, so Comitia's read is compared with that pair.  For the failover time the leader is killed,
and clients of the other members try a write every 25 ms until one succeeds.  The same writes also
go to Comitia's Redis door, which has the simplest protocol and keeps no history: that shows how
much the other two doors cost.  An update is the transaction with which Kubernetes writes an object.

All systems have their default settings and sync their logs.  They share this machine's processors
and its disk with the load, one system at a time, in alternating rounds: trust the ratios, not the
figures.  Debian's packages zookeeper and etcd-server provide the originals.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import platform
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from random import Random
from statistics import median

import door_load
from cluster import CLIENTS, ENVIRONMENT
from door_load import Measured

from comitia.clients.admin import status_of
from comitia.clients.errors import IndeterminateOutcome, RequestRefused
from comitia.clients.etcd import EtcdClient
from comitia.clients.request_gate import RequestGate
from comitia.clients.zookeeper import ZooKeeperClient
from comitia.system.addresses import Address
from comitia.system.ports import free_ports

JAR = Path("/usr/share/java/zookeeper.jar")
MEMBERS = (0, 1, 2)
WITHIN_S = 90
AGAIN_S = 0.025
JAVA_WARM_UP_S = 4.0
"""Each load runs this long before it is measured, so that Java has compiled its code."""
CLIENT = {"zookeeper": door_load.ZooKeeper, "etcd": door_load.Etcd}
LOADS = {"zookeeper": ("write", "read", "sync and read"), "etcd": ("write", "update", "read")}
SET = "SET of Redis"
RATIOS = {
    "zookeeper": [
        ("writes", "write", "write", 2.5),
        ("writes through the Redis door", SET, "write", 0.0),
        ("linearizable reads", "read", "sync and read", 3.0),
        ("reads after sync", "sync and read", "sync and read", 0.0),
        ("reads, stale in the original", "read", "read", 0.0),
    ],
    "etcd": [
        ("writes", "write", "write", 3.0),
        ("updates, as Kubernetes writes", "update", "update", 0.0),
        ("writes through the Redis door", SET, "write", 0.0),
        ("linearizable reads", "read", "read", 4.0),
    ],
}
"""The name of a ratio, Comitia's load, the original's load, and the aim."""


class Trio:
    """Three servers of one system; `ports` has those for clients, by front door."""

    name = ""

    def __init__(self, folder: Path, doors: Sequence[str]) -> None:
        self.folder = folder / self.name
        self.ports = {door: free_ports(3) for door in doors}
        self.inner = [free_ports(3) for _ in MEMBERS]
        """Each member's ports for other purposes."""
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def command(self, member: int) -> list[str]:
        raise NotImplementedError

    def leads(self, member: int) -> bool | None:
        """Return whether a member leads; None or OSError while it does not serve."""
        raise NotImplementedError

    def start(self, member: int) -> None:
        folder = self.folder / str(member)
        folder.mkdir(parents=True, exist_ok=True)
        with (folder / "output").open("ab") as output:
            self.processes[member] = subprocess.Popen(
                self.command(member), cwd=folder, stdout=output, stderr=output, env=ENVIRONMENT
            )

    def leader(self) -> int:
        """Wait until all three serve; return the leader."""
        deadline_s = time.monotonic() + WITHIN_S
        while time.monotonic() < deadline_s:
            with contextlib.suppress(OSError):
                found = [self.leads(member) for member in MEMBERS]
                if None not in found and sum(map(bool, found)) == 1:
                    return found.index(True)
            time.sleep(0.1)
        raise SystemExit(f"{self.name} has no leader:\n{(self.folder / '0/output').read_text()}")

    def kill(self, member: int) -> None:
        process = self.processes.pop(member)
        process.kill()
        process.wait()

    def clients(self, door: str, load: str) -> list[door_load.Client]:
        kind = door_load.Updating if load == "update" else CLIENT[door]
        return [kind(self.ports[door][n % 3], n, load) for n in range(CLIENTS)]


class Comitia(Trio):
    name = "comitia"

    def command(self, member: int) -> list[str]:
        members = ",".join(f"{each + 1}=127.0.0.1:{self.inner[each][0]}" for each in MEMBERS)
        ports = dict(zip(("peer", "http", "redis"), self.inner[member], strict=True))
        ports |= {door: each[member] for door, each in self.ports.items()}
        flags = f"--node {member + 1} --members {members} --data data --log-level warning"
        flags += "".join(f" --{name} 127.0.0.1:{port}" for name, port in ports.items())
        return [sys.executable, "-m", "comitia", "serve", *flags.split()]

    def clients(self, door: str, load: str) -> list[door_load.Client]:
        if load == SET:
            return [door_load.Redis(self.inner[n % 3][2], n) for n in range(CLIENTS)]
        return super().clients(door, load)

    def leads(self, member: int) -> bool | None:
        at = f"127.0.0.1:{self.inner[member][1]}"
        urllib.request.urlopen(f"http://{at}/readyz", timeout=5).close()
        status = status_of(at)
        return status.leader == status.node if status.leader else None


class ZooKeeper(Trio):
    name = "zookeeper"

    def command(self, member: int) -> list[str]:
        folder = self.folder / str(member)
        settings = {
            "tickTime": 2000, "initLimit": 10, "syncLimit": 5, "dataDir": folder,
            "clientPort": self.ports["zookeeper"][member], "clientPortAddress": "127.0.0.1",
            "maxClientCnxns": 0, "admin.enableServer": "false",
        }  # fmt: skip
        for each, (peer, vote, _) in enumerate(self.inner):
            settings[f"server.{each + 1}"] = f"127.0.0.1:{peer}:{vote}"
        (folder / "myid").write_text(str(member + 1))
        (folder / "zoo.cfg").write_text("".join(f"{k}={v}\n" for k, v in settings.items()))
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        return ["java", "-Xmx512m", "-cp", str(JAR), main, str(folder / "zoo.cfg")]

    def leads(self, member: int) -> bool | None:
        with socket.create_connection(("127.0.0.1", self.ports["zookeeper"][member]), 5) as asking:
            asking.sendall(b"srvr")
            said = b"".join(iter(lambda: asking.recv(4096), b""))
        return b"Mode: leader" in said if b"Mode: " in said else None


class Etcd(Trio):
    name = "etcd"

    def command(self, member: int) -> list[str]:
        peers = [f"http://127.0.0.1:{ports[0]}" for ports in self.inner]
        client, peer = f"http://127.0.0.1:{self.ports['etcd'][member]}", peers[member]
        flags = f"--name e{member} --data-dir data --initial-cluster "
        flags += ",".join(f"e{each}={at}" for each, at in enumerate(peers))
        flags += f" --listen-client-urls {client} --advertise-client-urls {client}"
        flags += f" --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}"
        return ["etcd", *flags.split()]

    def leads(self, member: int) -> bool | None:
        url = f"http://127.0.0.1:{self.ports['etcd'][member]}/v3/maintenance/status"
        with urllib.request.urlopen(url, b"{}", timeout=5) as answer:
            status = json.load(answer)
        return status["leader"] == status["header"]["member_id"] if "leader" in status else None


async def first_write(door: str, ports: Sequence[int]) -> None:
    """Return once one of `ports` has acknowledged a write; new clients try every `AGAIN_S`."""
    written, random = asyncio.Event(), Random(1)
    way = lambda: [Address("127.0.0.1", port) for port in ports], random, RequestGate()

    async def attempt() -> None:
        client = ZooKeeperClient(*way, 30) if door == "zookeeper" else EtcdClient(*way)
        try:
            if isinstance(client, ZooKeeperClient):
                await client.set_data(b"/key-000-000", door_load.VALUE)
            else:
                await client.call("kv/put", key=b"key-000-000", value=door_load.VALUE)
            written.set()
        except (RequestRefused, IndeterminateOutcome):
            return
        finally:
            client.disconnect()

    attempts = []
    async with asyncio.timeout(WITHIN_S):
        while not written.is_set():
            attempts.append(asyncio.create_task(attempt()))
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(written.wait(), AGAIN_S)


def failover_s(trio: Trio, door: str) -> float:
    """Kill the leader; return the time until another member acknowledges a write."""
    leader = trio.leader()
    others = [port for member, port in enumerate(trio.ports[door]) if member != leader]
    time.sleep(1)  # a member that has just started is not at rest yet
    began_s = time.perf_counter()
    trio.kill(leader)
    asyncio.run(first_write(door, others))
    took_s = time.perf_counter() - began_s
    trio.start(leader)
    trio.leader()
    return took_s


def compare(door: str, ours: Trio, theirs: Trio, rounds: int, seconds: float) -> None:
    """Measure one front door beside its original, and print the figures and their ratios."""
    for trio in (ours, theirs):
        for member in MEMBERS:
            trio.start(member)
        trio.leader()
        asyncio.run(first_write(door, trio.ports[door]))
        door_load.fill(trio.clients(door, "create"))
    if isinstance(theirs, ZooKeeper):
        for load in LOADS[door]:
            door_load.measure(theirs.clients(door, load), JAVA_WARM_UP_S * min(1, seconds))
    turns = [(ours, SET), *((trio, load) for load in LOADS[door] for trio in (ours, theirs))]
    found: dict[tuple[Trio, str], list[Measured]] = {turn: [] for turn in turns}
    for round in range(rounds):
        for trio, load in turns if round % 2 == 0 else reversed(turns):
            found[trio, load].append(door_load.measure(trio.clients(door, load), seconds))
    print(f"\n{door} clients")
    for (trio, load), results in found.items():
        rate, p50_ms, p99_ms, busy = map(median, zip(*results, strict=True))
        print(
            f"  {trio.name:10} {load:14} {rate:8,.0f}/s   p50 {p50_ms:6.2f} ms   "
            f"p99 {p99_ms:6.2f} ms   the load took {busy:4.0%} of a processor"
        )
    for trio in (ours, theirs):
        times = sorted(failover_s(trio, door) for _ in range(rounds))
        span = f"{times[0]:.2f} to {times[-1]:.2f}"
        print(f"  {trio.name:10} {'failover':14} {median(times):8.2f} s   {span}")
    for name, our_load, their_load, aim in RATIOS[door]:
        pairs = list(zip(found[ours, our_load], found[theirs, their_load], strict=True))
        ratios = sorted(our.rate / max(their.rate, 1) for our, their in pairs)
        p99 = median(our.p99_ms / their.p99_ms for our, their in pairs)
        print(
            f"  {name:30} {median(ratios):5.2f}x  {ratios[0]:.2f} to {ratios[-1]:.2f}   "
            f"p99 {p99:.2f}x{f'   (want {aim})' if aim else ''}"
        )


def main() -> None:
    """Compare each front door whose original is installed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--door", choices=list(LOADS), help="only this front door")
    parser.add_argument("--rounds", type=int, default=3, help="how often each load is run")
    parser.add_argument("--seconds", type=float, default=2.0, help="how long each time")
    parser.add_argument("--quick", action="store_true", help="one round of half a second")
    arguments = parser.parse_args()
    rounds, seconds = (1, 0.5) if arguments.quick else (arguments.rounds, arguments.seconds)
    print(f"Comitia runs on Python {platform.python_version()}, {sys.executable}")
    for original, installed in ((ZooKeeper, JAR.exists()), (Etcd, shutil.which("etcd"))):
        door = original.name
        if arguments.door not in (None, door):
            continue
        if not installed:
            print(f"\n{door} is not installed: apt install zookeeper etcd-server")
            continue
        with tempfile.TemporaryDirectory(dir=".") as folder:
            trios = [kind(Path(folder).resolve(), [door]) for kind in (Comitia, original)]
            try:
                compare(door, trios[0], trios[1], rounds, seconds)
            finally:
                for trio in trios:
                    for member in list(trio.processes):
                        trio.kill(member)


if __name__ == "__main__":
    main()
