"""Compares the rate of lock acquisitions on Comitia with that of kazoo's `Lock` on ZooKeeper.

    apt install zookeeper; pip install kazoo
    python benchmarks/locks.py [--rounds 5] [--clients 1] [--members 3]

Each client acquires and releases a lock of its own in a loop.  ZooKeeper is a single server, which
syncs its log before it answers; Comitia has `--members` nodes.  The systems take turns.  A figure
is the median of its rounds, and the ratio is the median of the rounds' ratios.
"""

from __future__ import annotations

import tempfile
import threading
import time
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path
from statistics import median

from harness import argument_parser
from kazoo.client import KazooClient

import comitia
from comitia.bench.launchers import ZooKeeperLauncher
from comitia.ops.local_cluster import LocalCluster, Ports

SECONDS = 3.0

Lock = AbstractContextManager[object]


def rate(locks: list[Lock]) -> float:
    """Return the acquisitions per second of `locks`, each used by a thread of its own."""
    for lock in locks:  # connects
        with lock:
            pass
    counts, until_s = [], time.monotonic() + SECONDS

    def work(lock: Lock) -> None:
        count = 0
        while time.monotonic() < until_s:
            with lock:
                count += 1
        counts.append(count)

    threads = [threading.Thread(target=work, args=(lock,)) for lock in locks]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return sum(counts) / SECONDS


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--clients", type=int, default=1)
    parser.add_argument("--members", type=int, default=3)
    chosen = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, ExitStack() as opened:
        cluster = LocalCluster(Path(directory, "comitia"), Ports.free(chosen.members))
        zookeeper = opened.enter_context(ZooKeeperLauncher(Path(directory), 1, ["-Xmx128m"]))
        opened.callback(cluster.stop)
        cluster.start_all()
        zookeeper.leader()
        list(cluster.wait_until_served())
        url = "comitia://" + ",".join(f"127.0.0.1:{at.redis}" for at in cluster.ports.values())
        locks: dict[str, list[Lock]] = {"comitia": [], "kazoo": []}
        for number in range(chosen.clients):
            session = opened.enter_context(comitia.connect(url))
            locks["comitia"].append(session.lock(f"invoice-{number}"))
            client = KazooClient(f"127.0.0.1:{zookeeper.ports[0]}")
            client.start()
            opened.callback(client.stop)
            locks["kazoo"].append(client.Lock(f"/invoice-{number}", "me"))
        rounds = []
        for number in range(chosen.rounds):
            order = list(locks) if number % 2 == 0 else list(locks)[::-1]
            rounds.append({system: rate(locks[system]) for system in order})
    for system in locks:
        print(f"{system:8} {median(each[system] for each in rounds):8.0f} locks/s")
    print(f"ratio    {median(each['comitia'] / each['kazoo'] for each in rounds):8.2f}")


if __name__ == "__main__":
    main()
