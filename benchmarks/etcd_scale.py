"""Measures each member's memory for a million etcd keys, and the time to delete them.

    python benchmarks/etcd_scale.py [--members 3] [--keys 1000000]

The keys have 30 bytes, and their values 100.  They are written in transactions of a hundred.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterable
from pathlib import Path

from harness import argument_parser, loopback, print_memory

from comitia.bench.drivers.etcd import EtcdDriver, grpc_message
from comitia.bench.load import run_load
from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.system.ports import free_block
from comitia.wire.etcd.messages import METHODS
from comitia.wire.etcd.protobuf import Values

IDLE_S = 40
"""Within this time, an idle member takes a snapshot and truncates its log."""
PUTS_PER_TXN = 100
VALUE = b"x" * 100


def call_each(port: int, method: str, requests: Iterable[Values], count: int) -> None:
    """Send the `count` requests one after the other.  Raises ConnectionError if one fails."""
    messages = (grpc_message(METHODS[method].request.encode(each)) for each in requests)
    run_load([EtcdDriver(loopback(port), method, messages)], round_trips=count).without_errors()


def key(number: int) -> bytes:
    return b"/registry/objects/%012d" % number


def measure(cluster: LocalCluster, count: int) -> None:
    pids = [each.pid for each in cluster.processes.values()]
    port = cluster.door("etcd", cluster.leader() or 1)

    def transaction(first: int) -> Values:
        numbers = range(first, min(first + PUTS_PER_TXN, count))
        return {"success": [{"request_put": {"key": key(n), "value": VALUE}} for n in numbers]}

    firsts = range(0, count, PUTS_PER_TXN)
    call_each(port, "Txn", map(transaction, firsts), len(firsts))
    print_memory(pids, f"{count:,} keys, just written")
    time.sleep(IDLE_S)
    print_memory(pids, f"{count:,} keys, at rest")
    for begin, end in (0, count // 100), (count // 100, count // 9), (count // 9, count):
        began_s = time.monotonic()
        call_each(port, "DeleteRange", [{"key": key(begin), "range_end": key(end)}], 1)
        print(f"{end - begin:,} keys deleted at once: {time.monotonic() - began_s:.2f} s")
    print_memory(pids, "with the history of these deletions")


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--members", type=int, default=3)
    parser.add_argument("--keys", type=int, default=1_000_000)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as data:
        cluster = LocalCluster(Path(data), Ports.free(args.members), {"timeout_ms": "30000"})
        cluster.doors = {"etcd": free_block(range(args.members))}
        try:
            cluster.start_all()
            list(cluster.wait_until_served())
            measure(cluster, args.keys)
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()
