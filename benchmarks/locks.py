"""Locks taken and released a second: Comitia beside kazoo's `Lock` on ZooKeeper.

    apt install zookeeper; pip install kazoo
    python benchmarks/locks.py [--rounds 5] [--clients 1] [--members 3]

Each client has a lock of its own, and takes and releases it again and again.  ZooKeeper is a single
server with Debian's settings, which syncs its log before it answers; Comitia has `--members` nodes.
Both stand idle in turn; a figure is the median of its rounds, the ratio the median of their ratios.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import threading
import time
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path
from statistics import median

sys.path.insert(0, str(Path(__file__).parents[1] / "tests" / "support"))

from kazoo.client import KazooClient
from lock_servers import ZooKeeper

import comitia
from comitia.ops.local_cluster import LocalCluster, Ports

SECONDS = 3.0

Lock = AbstractContextManager[object]


def rate(locks: list[Lock]) -> float:
    """Return how often a second they are taken and released, each in a thread of its own."""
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
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--clients", type=int, default=1)
    parser.add_argument("--members", type=int, default=3)
    chosen = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as opened:
        cluster = LocalCluster(Path(folder, "comitia"), Ports.free(chosen.members))
        zookeeper = ZooKeeper(Path(folder))
        opened.callback(cluster.stop)
        opened.callback(zookeeper.stop)
        cluster.start_all()
        zookeeper.start_all()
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
