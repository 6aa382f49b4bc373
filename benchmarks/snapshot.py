"""Measures whether a snapshot of many keys stalls clients: latencies during and between snapshots.

    python benchmarks/snapshot.py [--keys 1000000]

The script fills three nodes and keeps a pipelined load on the leader.  One more client alternates
single SETs and GETs, and its latencies are grouped by whether a snapshot was in progress.
"""

from __future__ import annotations

import socket
import subprocess
import tempfile
import threading
import time
import urllib.request
from pathlib import Path

from harness import ComitiaLauncher, argument_parser, fill

from comitia.wire.redis.encoder import bulk_command


class SnapshotMonitor:
    """Polls a node's metrics: whether it is taking a snapshot, and how many it has taken."""

    def __init__(self, http: int) -> None:
        self._url, self.running, self.seen = f"http://127.0.0.1:{http}/metrics", False, 0.0
        threading.Thread(target=self._watch, daemon=True).start()

    def _watch(self) -> None:
        while True:
            try:
                text = urllib.request.urlopen(self._url).read().decode()
            except OSError:
                return  # the node was stopped
            lines = dict(line.rsplit(" ", 1) for line in text.splitlines() if line[0] != "#")
            self.running = lines["comitia_snapshot_running"] == "1.0"
            self.seen = float(lines["comitia_snapshots_taken_total"])
            time.sleep(0.05)


def probe(
    port: int, snapshots: SnapshotMonitor, wanted: int, timeout_s: float
) -> dict[bool, list[float]]:
    """Return the latencies in ms, by whether a snapshot was in progress."""
    found: dict[bool, list[float]] = {False: [], True: []}
    deadline_s, enough = time.monotonic() + timeout_s, snapshots.seen + wanted
    requests = (bulk_command([b"SET", b"probe", b"x"]), bulk_command([b"GET", b"probe"]))
    with socket.create_connection(("127.0.0.1", port)) as sock:
        while snapshots.seen < enough and time.monotonic() < deadline_s:
            for request in requests:
                running, began_s = snapshots.running, time.perf_counter()
                sock.sendall(request)
                sock.recv(100)
                found[running or snapshots.running].append((time.perf_counter() - began_s) * 1000)
    return found


def main() -> None:
    """Print percentiles."""
    parser = argument_parser(__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--snapshots", type=int, default=3)
    parser.add_argument("--within", type=float, default=120, help="the time limit in seconds")
    parser.add_argument("--port", type=int, default=23100)
    arguments = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(dir=".") as directory,
        ComitiaLauncher(Path(directory), first_port=arguments.port) as nodes,
    ):
        leader = nodes.leader()
        port = nodes.ports[leader]
        fill(port, arguments.keys, 64)
        load = subprocess.Popen(
            f"redis-benchmark -p {port} -c 16 -P 16 -n 100000000 -t set -d 200 -q "
            f"-r {arguments.keys}".split(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        snapshots = SnapshotMonitor(nodes.http_ports[leader])
        found = probe(port, snapshots, arguments.snapshots, arguments.within)
        load.kill()
    for running, latencies in found.items():
        ordered = sorted(latencies) or [0.0]
        values = {
            f"p{p}": ordered[min(len(ordered) - 1, int(len(ordered) * p / 100))]
            for p in (50, 99, 99.9)
        }
        values["longest"] = ordered[-1]
        text = "   ".join(f"{name} {value:7.2f} ms" for name, value in values.items())
        print(
            f"{'with a snapshot' if running else 'without':16} {len(latencies):7} answers   {text}"
        )


if __name__ == "__main__":
    main()
