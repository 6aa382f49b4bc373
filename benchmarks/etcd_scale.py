"""The memory of a million etcd keys at each member, and the time that their deletion takes.

    python benchmarks/etcd_scale.py [--members 3] [--keys 1000000]

The keys have 30 bytes, and their values 100.  They are written in transactions of a hundred.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from pathlib import Path

from door_load import VALUE, Etcd
from etcd_load import DATA, END_HEADERS, END_STREAM, HEADERS, frame, literal
from zookeeper_scale import show_memory

from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.system.ports import free_block
from comitia.wire.etcd.messages import METHODS
from comitia.wire.etcd.protobuf import Values

REST_S = 40
"""In this time, a member without clients makes a snapshot and drops its log."""
AT_ONCE = 100


class Client(Etcd):
    """Sends any request that fits into one frame."""

    def call(self, name: str, request: Values) -> None:
        """Raises ConnectionError if the request fails."""
        message = METHODS[name].request.encode(request)
        self._stream, self._answered = self._stream + 2, False
        self.socket.sendall(
            frame(HEADERS, END_HEADERS, self._stream, literal(b":path", METHODS[name].path))
            + frame(DATA, END_STREAM, self._stream, len(message).to_bytes(5) + message)
        )
        while not self.receive():
            continue


def key(number: int) -> bytes:
    return b"/registry/objects/%012d" % number


def measure(cluster: LocalCluster, count: int) -> None:
    pids = [each.pid for each in cluster.processes.values()]
    client = Client(cluster.door("etcd", cluster.leader() or 1), 0, "write")
    for first in range(0, count, AT_ONCE):
        numbers = range(first, min(first + AT_ONCE, count))
        puts = [{"request_put": {"key": key(each), "value": VALUE}} for each in numbers]
        client.call("Txn", {"success": puts})
    show_memory(pids, f"{count:,} keys, just written")
    time.sleep(REST_S)
    show_memory(pids, f"{count:,} keys, at rest")
    for begin, end in (0, count // 100), (count // 100, count // 9), (count // 9, count):
        began_s = time.monotonic()
        client.call("DeleteRange", {"key": key(begin), "range_end": key(end)})
        print(f"{end - begin:,} keys deleted at once: {time.monotonic() - began_s:.2f} s")
    show_memory(pids, "with the history of these deletions")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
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
