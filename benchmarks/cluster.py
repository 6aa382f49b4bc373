"""Three Comitia nodes beside Debian's redis-server and a three-node etcd, in one run: the ratios.

    python benchmarks/cluster.py [--rounds 6] [--quick]

One redis-server syncs every write.  Another does too and has two replicas, and its clients send
`WAIT 1 0` behind each SET.  GETs read the 100,000 keys that the SETs have stored.
`COMITIA_EXTENSION=off` measures the nodes without their extension.

Everything runs on this machine and shares its processors and its disk, one system at a time under
load.  Rounds alternate, every second one backwards: a figure is the median of its rounds, a ratio
the median of the ratios of the rounds, so that a machine whose speed drifts hurts nobody more.
Trust the ratios, not the figures.

The nodes run on the Python that runs this script.  To compare like with like, take one that is
built with as much care as Debian builds the others: see docs/benchmarks.md.
"""

from __future__ import annotations

import argparse
import contextlib
import csv
import io
import os
import platform
import random
import select
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from statistics import median

import redis
from etcd_load import put

from comitia import extension

ROOT = Path(__file__).parents[1]
CLIENTS, CROWD = 64, 640
ENVIRONMENT = os.environ | {"PYTHONPATH": str(ROOT / "src")}


class Result:
    """Requests a second and latencies in ms."""

    def __init__(self, rate: float, p50_ms: float, p99_ms: float) -> None:
        self.rate, self.p50_ms, self.p99_ms = rate, p50_ms, p99_ms

    def __str__(self) -> str:
        return f"{self.rate:10,.0f}/s   p50 {self.p50_ms:7.2f} ms   p99 {self.p99_ms:7.2f} ms"


def redis_benchmark(
    port: int, test: str, count: int, pipeline: int = 1, clients: int = CLIENTS
) -> Result:
    """Run Debian's redis-benchmark once."""
    command = f"redis-benchmark -p {port} -c {clients} -n {count} -P {pipeline} -t {test}"
    done = subprocess.run(
        [*command.split(), "-r", "100000", "--csv"], capture_output=True, text=True
    )
    if done.returncode:
        raise SystemExit(f"{command}: {done.stderr.strip()}")
    rows = list(csv.reader(io.StringIO(done.stdout)))
    row = dict(zip(rows[-2], rows[-1], strict=True))
    return Result(float(row["rps"]), float(row["p50_latency_ms"]), float(row["p99_latency_ms"]))


def set_and_wait(port: int, count: int, waits: bool) -> Result:
    """Send SETs as redis-benchmark does, which cannot follow each with WAIT."""
    wait = b"*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n" * waits
    form = b"*3\r\n$3\r\nSET\r\n$16\r\nkey:%012d\r\n$3\r\nxxx\r\n" + wait
    requests = [form % random.randrange(100_000) for _ in range(count)]
    complete = (b"+OK\r\n:1\r\n", b"+OK\r\n:2\r\n") if waits else (b"+OK\r\n",)
    connections = [socket.create_connection(("127.0.0.1", port)) for _ in range(CLIENTS)]
    poll, took_s, begun_s = select.epoll(), [], time.perf_counter()
    waiting: dict[int, tuple[float, bytes]] = {}  # since when, and the replies so far
    for connection in connections:
        poll.register(connection, select.EPOLLIN)
        waiting[connection.fileno()] = time.perf_counter(), b""
        connection.sendall(requests.pop())
    while len(took_s) < count:
        for fd, _ in poll.poll():
            sent_s, replies = waiting[fd]
            replies += (more := os.read(fd, 256))
            if replies in complete:
                took_s.append((now_s := time.perf_counter()) - sent_s)
                waiting[fd] = now_s, b""
                if requests:
                    os.write(fd, requests.pop())
            elif more and any(each.startswith(replies) for each in complete):
                waiting[fd] = sent_s, replies
            else:
                raise SystemExit(f"port {port} answered {replies!r}")
    rate = count / (time.perf_counter() - begun_s)
    for each in (poll, *connections):
        each.close()
    took_s.sort()
    return Result(rate, 1000 * took_s[count // 2], 1000 * took_s[count * 99 // 100])


def middle(results: list[Result]) -> Result:
    """Return the median of each figure."""
    return Result(
        median(each.rate for each in results),
        median(each.p50_ms for each in results),
        median(each.p99_ms for each in results),
    )


class Peers:
    """The systems under test, as processes."""

    def __init__(self, directory: Path, port: int) -> None:
        self._directory, self._port = directory, port
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def _start(self, name: str, command: list[str]) -> None:
        directory = self._directory / name
        directory.mkdir(exist_ok=True)
        with (directory / "output").open("ab") as output:
            self.processes[name] = subprocess.Popen(
                command,
                cwd=directory,
                stdout=output,
                stderr=output,
                env=ENVIRONMENT,
            )

    def restart(self, name: str, stop: Callable[[subprocess.Popen[bytes]], None]) -> None:
        """Start a process again once `stop` has ended it."""
        process = self.processes[name]
        stop(process)
        process.wait()
        assert isinstance(process.args, list)
        self._start(name, process.args)

    def comitia(self) -> int:
        """Start three nodes; return the leader's Redis port."""
        port = self._port
        members = ",".join(f"{id}=127.0.0.1:{port + 10 + id}" for id in (1, 2, 3))
        for id in (1, 2, 3):
            flags = f"--node {id} --members {members} --data data --log-level warning"
            for name, offset in (("redis", 0), ("peer", 10), ("http", 20)):
                flags += f" --{name} 127.0.0.1:{port + offset + id}"
            self._start(f"n{id}", [sys.executable, "-m", "comitia", "serve", *flags.split()])
        status = [sys.executable, "-m", "comitia", "leader", "show"]
        for _ in range(100):
            time.sleep(0.1)
            found = subprocess.run(
                [*status, "--node", f"127.0.0.1:{port + 21}"],
                env=ENVIRONMENT,
                capture_output=True,
                text=True,
            )
            if found.returncode == 0:
                return port + int(found.stdout.strip().removeprefix("n"))
        raise SystemExit(f"no leader: {found.stderr}")

    def redis(self) -> int:
        """Start one redis-server, which syncs every write; return its port."""
        port = self._port + 31
        flags = f"--port {port} --bind 127.0.0.1 --appendonly yes --appendfsync always"
        self._start("redis", ["redis-server", "--save", "", *flags.split()])
        return port

    def replicated_redis(self) -> int:
        """Start a redis-server with two replicas, all of which sync; return its port."""
        port = self._port + 33
        for number in range(3):
            flags = f"--port {port + number} --bind 127.0.0.1 --appendonly yes --appendfsync always"
            flags += " --repl-diskless-sync-delay 0"
            flags += f" --replicaof 127.0.0.1 {port}" if number else ""
            self._start(f"redis-{number}", ["redis-server", "--save", "", *flags.split()])
        with redis.Redis("127.0.0.1", port) as primary:
            for _ in range(300):
                time.sleep(0.1)
                with contextlib.suppress(redis.ConnectionError):  # it may not listen yet
                    if primary.set("begun", 1) and primary.wait(2, 100) == 2:
                        return port
        raise SystemExit("the replicas of redis-server do not follow")

    def etcd(self) -> int:
        """Start three nodes; return the leader's client port."""
        port = self._port
        peers = ",".join(f"e{id}=http://127.0.0.1:{port + 40 + id}" for id in (1, 2, 3))
        for id in (1, 2, 3):
            client, peer = (f"http://127.0.0.1:{port + offset + id}" for offset in (50, 40))
            flags = f"--name e{id} --data-dir data --initial-cluster {peers}"
            flags += f" --listen-client-urls {client} --advertise-client-urls {client}"
            flags += f" --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}"
            self._start(f"e{id}", ["etcd", *flags.split()])
        for _ in range(100):
            time.sleep(0.1)
            for id in (1, 2, 3):
                try:
                    url = f"http://127.0.0.1:{port + 50 + id}/metrics"
                    text = urllib.request.urlopen(url, timeout=1).read()
                except OSError:
                    continue
                if b"etcd_server_is_leader 1" in text:
                    return port + 50 + id
        raise SystemExit("etcd elected no leader")

    def stop(self) -> None:
        """End every process."""
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


def measure(peers: Peers, scale: float, rounds: int) -> dict[str, list[Result]]:
    """Load every system in turn, `rounds` times."""
    ours, synced, replicated = peers.comitia(), peers.redis(), peers.replicated_redis()
    some, many = int(40_000 * scale), int(400_000 * scale)
    loads: dict[str, Callable[[], Result]] = {
        "comitia SET": lambda: redis_benchmark(ours, "set", some),
        "redis always SET": lambda: redis_benchmark(synced, "set", some),
        "comitia SET x16": lambda: redis_benchmark(ours, "set", many, 16),
        "redis always SET x16": lambda: redis_benchmark(synced, "set", many, 16),
        "comitia SET, 640": lambda: redis_benchmark(ours, "set", some, clients=CROWD),
        "redis always SET, 640": lambda: redis_benchmark(synced, "set", some, clients=CROWD),
        "comitia SET, own load": lambda: set_and_wait(ours, some // 2, waits=False),
        "redis SET and WAIT 1": lambda: set_and_wait(replicated, some // 2, waits=True),
        "comitia GET": lambda: redis_benchmark(ours, "get", 2 * some),
        "redis GET": lambda: redis_benchmark(synced, "get", 2 * some),
        "comitia GET x16": lambda: redis_benchmark(ours, "get", many, 16),
        "redis GET x16": lambda: redis_benchmark(synced, "get", many, 16),
    }
    if shutil.which("etcd"):
        etcd = peers.etcd()
        loads["etcd put"] = lambda: Result(*put(etcd, CLIENTS, some // 4))
    found: dict[str, list[Result]] = {name: [] for name in loads}
    for round in range(rounds):
        # What comes after a load finds its disk and its caches: in turn each comes after the other.
        for name in loads if round % 2 == 0 else reversed(loads):
            found[name].append(loads[name]())
    return found


def main() -> None:
    """Print every figure, then the ratios."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="a tenth of the requests, one round")
    parser.add_argument("--rounds", type=int, default=6, help="how often each load is run")
    parser.add_argument("--port", type=int, default=23000, help="the first of 60 free ports")
    arguments = parser.parse_args()
    print(f"Comitia runs on Python {platform.python_version()}, {sys.executable}")
    print(f"Its extension in C is {extension.described()}")
    with tempfile.TemporaryDirectory(dir=".") as directory:
        peers = Peers(Path(directory).resolve(), arguments.port)
        try:
            quick = arguments.quick
            found = measure(peers, 0.1 if quick else 1.0, 1 if quick else arguments.rounds)
        finally:
            peers.stop()
    for name, results in found.items():
        print(f"{name:22} {middle(results)}")
    print()
    for name, ours, theirs, bar in (
        ("durable SET / redis always", "comitia SET", "redis always SET", 0.55),
        ("durable SET / etcd put", "comitia SET", "etcd put", 5.0),
        ("durable SET x16 / redis always", "comitia SET x16", "redis always SET x16", 0.75),
        ("SET, 640 clients / redis always", "comitia SET, 640", "redis always SET, 640", 0.85),
        ("durable SET / redis with WAIT 1", "comitia SET, own load", "redis SET and WAIT 1", 0.0),
        ("leased GET / redis", "comitia GET", "redis GET", 1.0),
        ("leased GET x16 / redis", "comitia GET x16", "redis GET x16", 1.1),
    ):
        if theirs in found:
            pairs = zip(found[ours], found[theirs], strict=True)
            ratios = sorted(our.rate / their.rate for our, their in pairs)
            wanted = f"(want {bar})" if bar else ""
            span = f"{ratios[0]:.2f} to {ratios[-1]:.2f}"
            print(f"{name:32} {median(ratios):6.2f}x  {span}  {wanted}")
    if "etcd put" in found:
        ours_ms, theirs_ms = (middle(found[name]).p99_ms for name in ("comitia SET", "etcd put"))
        print(f"{'p99 of SET, of etcd put':32} {ours_ms:6.2f} ms, {theirs_ms:.2f} ms")


if __name__ == "__main__":
    main()
