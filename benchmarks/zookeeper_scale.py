"""Measures each member's CPU use for idle ZooKeeper sessions, and its memory for a large tree.

    python benchmarks/zookeeper_scale.py [--members 3] [--sessions 10000] [--nodes 1000000]

The sessions are spread over the members.  Each has a timeout of 30 s, as is usual, and so sends a
ping every 10 s.  The nodes have 100 bytes of data, and lie in directories of a thousand.
"""

from __future__ import annotations

import resource
import socket
import tempfile
import time
from pathlib import Path

from harness import argument_parser, cpu_seconds, print_memory

from comitia.clients.zookeeper import OPEN_ACL, connect_request, request_frame
from comitia.machines.zookeeper import wire_records
from comitia.machines.zookeeper.wire_records import INT, NO_MORE_STEPS, STEP, string
from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.system.ports import free_block

TIMEOUT_S = 30
IDLE_S = 40
"""Within this time, an idle member takes a snapshot and truncates its log."""


def read_reply(sock: socket.socket) -> bytes:
    size = int.from_bytes(sock.recv(4, socket.MSG_WAITALL))
    if not size:
        raise ConnectionError("a member has disconnected a client")
    return sock.recv(size, socket.MSG_WAITALL)


def connect(port: int, timeout_s: int) -> socket.socket:
    sock = socket.create_connection(("127.0.0.1", port))
    sock.sendall(connect_request(timeout_s * 1000))
    return sock


def idle(ports: list[int], pids: list[int], count: int) -> None:
    clients: list[socket.socket] = []
    for first in range(0, count, 500):
        numbers = range(first, min(first + 500, count))
        clients += [connect(ports[at % len(ports)], TIMEOUT_S) for at in numbers]
        for sock in clients[first:]:
            read_reply(sock)
    # Only the last round counts.  The first spreads the pings evenly, so that some come much sooner
    # than a client would send them; in the second, these sessions need renewals of their own.
    for again in (False, True, True):
        began_s, before = time.monotonic(), [*map(cpu_seconds, pids)]
        for at, sock in enumerate(clients):
            time.sleep(max(0, began_s + TIMEOUT_S / 3 * at / count - time.monotonic()))
            if again:
                read_reply(sock)
            sock.sendall(request_frame(wire_records.PING))
    took_s = time.monotonic() - began_s
    shares = [(cpu_seconds(pid) - old) / took_s for pid, old in zip(pids, before, strict=True)]
    print(f"{count:,} idle sessions: {', '.join(f'{each:.1%}' for each in shares)} of a core")
    for sock in clients:
        sock.sendall(request_frame(wire_records.CLOSE))
        sock.close()


def large(port: int, pids: list[int], count: int) -> None:
    sock, rest = connect(port, 600), string(b"x" * 100) + OPEN_ACL + INT.pack(0)
    read_reply(sock)
    for directory in (b"/directory-%04d" % number for number in range(count // 1000)):
        paths = [directory, *(b"%b/node-%04d" % (directory, number) for number in range(999))]
        steps = (STEP.pack(wire_records.CREATE, False, -1) + string(path) + rest for path in paths)
        sock.sendall(request_frame(wire_records.MULTI, b"".join(steps) + NO_MORE_STEPS))
        if STEP.unpack_from(read_reply(sock), 16)[0] != wire_records.CREATE:
            raise RuntimeError(f"{directory!r} was not created")
    for moment, wait_s in ("just written", 0), ("at rest", IDLE_S):
        time.sleep(wait_s)
        print_memory(pids, f"{count:,} nodes, {moment}")


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--members", type=int, default=3)
    parser.add_argument("--sessions", type=int, default=10_000)
    parser.add_argument("--nodes", type=int, default=1_000_000)
    args = parser.parse_args()
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most, args.sessions + 1000), most))
    with tempfile.TemporaryDirectory() as data:
        cluster = LocalCluster(Path(data), Ports.free(args.members), {"timeout_ms": "30000"})
        cluster.doors = {"zookeeper": free_block(range(args.members))}
        try:
            cluster.start_all()
            list(cluster.wait_until_served())
            ports = [cluster.door("zookeeper", id) for id in cluster.ids]
            pids = [each.pid for each in cluster.processes.values()]
            if args.nodes:
                large(ports[0], pids, args.nodes)
            if args.sessions:
                idle(ports, pids, args.sessions)
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()
