"""Measures how long `comitia import` takes for a ZooKeeper snapshot with many nodes.

    python benchmarks/zookeeper_import.py 1000000

The tree has parents of 1,000 children, each with 100 bytes; one parent in ten protects its subtree.
"""

from __future__ import annotations

import resource
import struct
import subprocess
import sys
import tempfile
import time
import zlib
from pathlib import Path

from harness import argument_parser

from comitia.machines.zookeeper import acl as access
from comitia.machines.zookeeper.wire_records import string
from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.system.ports import free_block

CHILDREN = 1000


def snapshot(count: int) -> bytes:
    """Return a snapshot without sessions, with one ACL and about `count` nodes."""
    acl = access.encoded([(access.ALL, *access.digest_of(b"app:secret"))])
    parts = [b"ZKSN", struct.pack(">iqiiq", 2, -1, 0, 1, 1), acl]

    def add(path: bytes, acl: int, children: int) -> None:
        zxid, time_ms = len(parts), 1_700_000_000_000
        stat = struct.pack(
            ">qqqqqiiiqq", acl, zxid, zxid, time_ms, time_ms, 3, children, 0, 0, zxid
        )
        parts.append(string(path) + string(b"%100d" % zxid) + stat)

    add(b"", -1, count // CHILDREN)
    for parent in range(count // CHILDREN):
        add(b"/table-%d" % parent, number := -1 if parent % 10 else 1, CHILDREN)
        for child in range(CHILDREN):
            add(b"/table-%d/part-%010d" % (parent, child), number, 0)
    content = b"".join(parts) + string(b"/")
    return content + struct.pack(">q", zlib.adler32(content)) + string(b"/")


def main(count: int) -> None:
    """Import the tree into three members on this machine, and compare it."""
    with tempfile.TemporaryDirectory() as directory:
        (file := Path(directory, "tree")).write_bytes(snapshot(count))
        cluster = LocalCluster(Path(directory, "cluster"), Ports.free(3), {})
        cluster.doors = {"zookeeper": free_block(range(3))}
        try:
            cluster.start_all()
            list(cluster.wait_until_served())
            targets = [f"--endpoint={cluster.door('zookeeper', id)}" for id in cluster.ids]
            for subcommand in ("import", "compare"):
                began_s = time.monotonic()
                subprocess.run(
                    [sys.executable, "-m", "comitia", subcommand, file, *targets], check=True
                )
                print(f"{subcommand}: {time.monotonic() - began_s:.0f} s", flush=True)
        finally:
            cluster.stop()
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    print(f"processor time of both commands and the members: {used.ru_utime + used.ru_stime:.0f} s")


if __name__ == "__main__":
    parser = argument_parser(__doc__)
    parser.add_argument("nodes", type=int)
    main(parser.parse_args().nodes)
