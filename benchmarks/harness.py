"""Helpers of the benchmarks: three nodes from this checkout, and the resource use of a process.

This module measures nothing by itself.  It needs Linux.
"""

from __future__ import annotations

import argparse
import os
import re
import signal
import sys
import time
import urllib.request
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from comitia.bench.drivers.redis import RedisDriver
from comitia.bench.launchers import ServerLauncher
from comitia.bench.load import run_load
from comitia.clients.admin import status_of
from comitia.system.addresses import Address
from comitia.system.ports import free_ports
from comitia.wire.redis.encoder import bulk_command

CLIENTS = 64
ENVIRONMENT = os.environ | {"PYTHONPATH": str(Path(__file__).parents[1] / "src")}


class ComitiaLauncher(ServerLauncher):
    """Three nodes, started in the same way as the servers that they are compared with.

    `ports` belong to `frontend`.  The nodes serve Redis clients in any case, at `redis_ports`.
    """

    name, stop_signal, env = "comitia", signal.SIGTERM, ENVIRONMENT

    def __init__(self, directory: Path, frontend: str = "redis", first_port: int = 0) -> None:
        """The nodes' Redis, peer and HTTP ports are among the 30 from `first_port`, if given."""
        super().__init__(directory, 3)
        self.redis_ports, self._peer_ports, self.http_ports = (
            [first_port + offset + id for id in (1, 2, 3)] if first_port else free_ports(3)
            for offset in (0, 10, 20)
        )
        self._frontend, self._advertised_ports = frontend, self._peer_ports
        if frontend == "redis":
            self.ports = self.redis_ports

    def command(self, index: int) -> list[str]:
        peers = enumerate(self._advertised_ports, 1)
        members = ",".join(f"{id}=127.0.0.1:{at}" for id, at in peers)
        ports = {"redis": self.redis_ports, "peer": self._peer_ports, "http": self.http_ports}
        flags = f"--node {index + 1} --members {members} --data data --log-level warning"
        for name, each in (ports | {self._frontend: self.ports}).items():
            flags += f" --{name} 127.0.0.1:{each[index]}"
        return [sys.executable, "-m", "comitia", "serve", *flags.split()]

    def is_leader(self, index: int) -> bool | None:
        at = f"127.0.0.1:{self.http_ports[index]}"
        urllib.request.urlopen(f"http://{at}/readyz", timeout=5).close()
        status = status_of(at)
        return status.leader == status.node if status.leader else None


def loopback(port: int) -> Address:
    """Return the address of `port` on this machine."""
    return Address("127.0.0.1", port)


def fill(port: int, keys: int, size: int) -> None:
    """Set `keys` keys to values of `size` bytes, 500 in each MSET."""

    def mset(first: int) -> bytes:
        numbers = range(first, min(first + 500, keys))
        words = [word for n in numbers for word in (b"key:%012d" % n, b"%0*d" % (size, n))]
        return bulk_command([b"MSET", *words])

    firsts = range(0, keys, 500)
    driver = RedisDriver(loopback(port), map(mset, firsts))
    run_load([driver], round_trips=len(firsts)).without_errors()


def with_children(pids: Sequence[int]) -> list[int]:
    """Return `pids` and the processes that they have started."""
    found = list(pids)
    for path in [path for pid in pids for path in Path(f"/proc/{pid}/task").glob("*/children")]:
        with suppress(FileNotFoundError):  # the thread has ended
            found += map(int, path.read_text().split())
    return found


def cpu_seconds(pid: int) -> float:
    """Return the exact CPU time of a process, including its threads that have ended."""
    return time.clock_gettime(~pid << 3 | 2)  # the clock of `clock_getcpuclockid` on Linux


def memory_bytes(pid: int, field: str = "VmRSS") -> int:
    """Return the resident memory of a process; with the field VmHWM, its peak."""
    return int(re.findall(rf"{field}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) * 1024


def print_memory(pids: list[int], moment: str) -> None:
    """Print the resident memory of each process, and its peak."""
    now, peak = (
        ", ".join(str(memory_bytes(pid, field) // 10**6) for pid in pids)
        for field in ("VmRSS", "VmHWM")
    )
    print(f"{moment}: {now} MB (at most {peak})", flush=True)


def argument_parser(description: str | None) -> argparse.ArgumentParser:
    """Return a parser whose help shows a script's docstring as it is written."""
    return argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )


if __name__ == "__main__":
    argument_parser(__doc__).parse_args()
