"""Measures the CPU cost of common commands relative to SET, on Comitia and on redis-server.

    python benchmarks/commands.py [--rounds 5]

64 clients each send one command at a time.  The cost of a command is the CPU time of the leader's
process, or of redis-server with `appendfsync always`.  The lowest of several rounds counts, because
other programs may be using the machine.
"""

from __future__ import annotations

import socket
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from harness import CLIENTS, ComitiaLauncher, argument_parser, cpu_seconds

from comitia.bench.launchers import RedisLauncher
from comitia.wire.redis.encoder import bulk_command

RELEASE = (
    b"if redis.call('get', KEYS[1]) == ARGV[1] then "
    b"return redis.call('del', KEYS[1]) else return 0 end"
)
"""The script with which a client releases its own lock."""

Words = tuple[bytes, ...]
COMMANDS: dict[str, Callable[[int], Words]] = {
    "SET": lambda n: (b"SET", b"key:%d" % (n % 1000), b"value"),
    "release a lock by EVAL": lambda n: (b"EVAL", RELEASE, b"1", b"lock:%d" % n, b"me"),
    "INCR": lambda n: (b"INCR", b"counter:%d" % (n % 1000)),
    "HSET": lambda n: (b"HSET", b"hash:%d" % (n % 1000), b"field:%d" % (n % 20), b"value"),
    "LPUSH": lambda n: (b"LPUSH", b"list:%d" % (n % 100), b"value"),
    "RPOP": lambda n: (b"RPOP", b"list:%d" % (n % 100)),
    "SADD": lambda n: (b"SADD", b"set:%d" % (n % 100), b"member:%d" % n),
    "SREM": lambda n: (b"SREM", b"set:%d" % (n % 100), b"member:%d" % n),
    "ZADD": lambda n: (b"ZADD", b"sorted:%d" % (n % 100), b"%d" % (n * 7919 % 1000), b"m:%d" % n),
    "ZINCRBY": lambda n: (b"ZINCRBY", b"sorted:%d" % (n % 100), b"1", b"m:%d" % n),
    "XADD": lambda n: (b"XADD", b"stream:%d" % (n % 100), b"*", b"field", b"value"),
}


def send_in_lockstep(clients: list[socket.socket], requests: Iterator[bytes]) -> None:
    """Send one request on each connection and then read the replies, until all are sent."""
    while some := [(sock, request) for sock, request in zip(clients, requests, strict=False)]:
        for sock, request in some:
            sock.sendall(request)
        for sock, _ in some:
            reply = sock.recv(1000)
            assert reply[:1] not in b"-", reply


def measure(port: int, pid: int, turns: int, rounds: int) -> dict[str, float]:
    """Return the CPU time of each command, in microseconds."""
    clients = [socket.create_connection(("127.0.0.1", port)) for _ in range(CLIENTS)]
    found = dict.fromkeys(COMMANDS, float("inf"))
    for round in range(rounds):
        numbers = range(round * turns * CLIENTS, (round + 1) * turns * CLIENTS)
        locks = [word for n in numbers for word in (b"lock:%d" % n, b"me")]
        send_in_lockstep(clients[:1], iter([bulk_command([b"MSET", *locks])]))
        for name, words in COMMANDS.items():
            before_s = cpu_seconds(pid)
            send_in_lockstep(clients, (bulk_command(words(n)) for n in numbers))
            found[name] = min(found[name], (cpu_seconds(pid) - before_s) / len(numbers) * 1e6)
    for sock in clients:
        sock.close()
    return found


def main() -> None:
    """Print a line for each command."""
    parser = argument_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--turns", type=int, default=100, help="commands per client and round")
    parser.add_argument("--port", type=int, default=23500, help="the first of 30 free ports")
    arguments = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(dir=".") as directory,
        ComitiaLauncher(Path(directory), first_port=arguments.port) as ours,
        RedisLauncher(Path(directory), 1, RedisLauncher.SYNC_EVERY_WRITE) as theirs,
    ):
        costs = []
        for servers in (ours, theirs):
            leader = servers.leader()
            port, pid = servers.ports[leader], servers.processes[leader].pid
            costs.append(measure(port, pid, arguments.turns, arguments.rounds))
    print(f"{'':24} {'here':>10} {'x SET':>6} {'redis':>10} {'x SET':>6}")
    for name in COMMANDS:
        line = "".join(f" {c[name]:7.1f} us {c[name] / c['SET']:6.2f}" for c in costs)
        print(f"{name:24}{line}")


if __name__ == "__main__":
    main()
