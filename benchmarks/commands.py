"""What common commands of each type cost beside SET, here and on redis-server.

    python benchmarks/commands.py [--rounds 5]

64 clients ask one command at a time.  A cost is the time that the leader's process, or that of
redis-server with `appendfsync always`, uses a processor for: of several rounds the least, for
others may use the machine, too.
"""

from __future__ import annotations

import argparse
import socket
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from cluster import CLIENTS, Peers
from large import busy_s
from snapshot import command

RELEASE = (
    b"if redis.call('get', KEYS[1]) == ARGV[1] then "
    b"return redis.call('del', KEYS[1]) else return 0 end"
)
"""How clients release a lock that is theirs."""

Words = tuple[bytes, ...]
ASKED: dict[str, Callable[[int], Words]] = {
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


def ask(clients: list[socket.socket], requests: Iterator[bytes]) -> None:
    """Let each client ask, then read its answer, until there are no more requests."""
    while some := [(sock, request) for sock, request in zip(clients, requests, strict=False)]:
        for sock, request in some:
            sock.sendall(request)
        for sock, _ in some:
            reply = sock.recv(1000)
            assert reply[:1] not in b"-", reply


def measured(port: int, pid: int, turns: int, rounds: int) -> dict[str, float]:
    """Return the microseconds of a processor that each command takes."""
    clients = [socket.create_connection(("127.0.0.1", port)) for _ in range(CLIENTS)]
    found = dict.fromkeys(ASKED, float("inf"))
    for round in range(rounds):
        numbers = range(round * turns * CLIENTS, (round + 1) * turns * CLIENTS)
        locks = [word for n in numbers for word in (b"lock:%d" % n, b"me")]
        ask(clients[:1], iter([command(b"MSET", *locks)]))
        for name, words in ASKED.items():
            before_s = busy_s(pid)
            ask(clients, (command(*words(n)) for n in numbers))
            found[name] = min(found[name], (busy_s(pid) - before_s) / len(numbers) * 1e6)
    for sock in clients:
        sock.close()
    return found


def main() -> None:
    """Print a line for each command."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--turns", type=int, default=100, help="commands of a client in a round")
    parser.add_argument("--port", type=int, default=23500, help="the first of 40 free ports")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=".") as directory:
        peers = Peers(Path(directory).resolve(), arguments.port)
        try:
            ours, theirs = peers.comitia(), peers.redis()
            name = f"n{ours - arguments.port}"
            costs = [
                measured(port, peers.processes[who].pid, arguments.turns, arguments.rounds)
                for port, who in ((ours, name), (theirs, "redis-True"))
            ]
        finally:
            peers.stop()
    print(f"{'':24} {'here':>10} {'x SET':>6} {'redis':>10} {'x SET':>6}")
    for name in ASKED:
        line = "".join(f" {c[name]:7.1f} us {c[name] / c['SET']:6.2f}" for c in costs)
        print(f"{name:24}{line}")


if __name__ == "__main__":
    main()
