"""What a comparison of contents costs one member: processor time, and its longest pause.

    python benchmarks/contents.py [--keys 1000000]

A write follows each slice of hashing, so the pauses include the copies that writes must make.
The share is that of the event loop's time, at the interval that the member would choose.
"""

from __future__ import annotations

import argparse
import gc
import itertools
import time

from comitia.machines.cluster_state import LEVEL
from comitia.machines.contents import ContentQuery
from comitia.machines.etcd.machine import Etcd
from comitia.machines.redis import Redis
from comitia.machines.zookeeper.machine import ZooKeeper
from comitia.machines.zookeeper.wire_records import string
from comitia.node.config import Config
from comitia.service.contents.comparison import REST_FACTOR
from comitia.service.contents.hashing import PAUSE_FACTOR, ContentHasher


def redis(*words):
    machine = Redis(LEVEL)
    return machine, lambda n: machine.apply([[words[0], b"key:%d" % n, *words[1:], b"%100d" % n]])


def etcd():
    machine = Etcd()

    def write(n):
        machine.store.put(b"key:%d" % n, b"%100d" % n, 0)
        machine.store.commit()

    return machine, write


def zookeeper(children):
    machine = ZooKeeper()
    return machine, lambda n: machine.tree._put(
        b"/%d/%d" % divmod(n, children), string(b"%100d" % n) + bytes(68)
    )


STATES = {
    "Redis strings": lambda: redis(b"SET"),
    "Redis hashes": lambda: redis(b"HSET", b"field"),
    "etcd": etcd,
    "ZooKeeper, one parent": lambda: zookeeper(10**9),
    "ZooKeeper, 100 per parent": lambda: zookeeper(100),
    "ZooKeeper, 2 per parent": lambda: zookeeper(2),
}


def measure(make, keys: int) -> list[float]:
    """Return the processor time of each step of one comparison."""
    machine, write = make()
    for number in range(keys):
        write(number)
    times = [time.thread_time()]
    hasher, working = ContentHasher("benchmark", machine, ContentQuery()), True
    while working:
        times.append(time.thread_time())
        write(len(times) % keys)
        working = hasher.advance()
    times.append(time.thread_time())
    assert hasher.digests is not None and len(hasher.digests.parts) > 1
    return [after - before for before, after in itertools.pairwise(times)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    keys = parser.parse_args().keys
    gc.disable()  # a server runs no full collections either
    print(f"{'':26}{'processor':>10}{'longest pause':>15}{'every':>8}{'share':>8}")
    for name, make in STATES.items():
        steps = measure(make, keys)
        hashing_s = (1 + PAUSE_FACTOR) * sum(steps)
        every_s = hashing_s + max(Config().compare_ms / 1000, REST_FACTOR * hashing_s)
        cost = f"{sum(steps):8.2f} s{1000 * max(steps):12.1f} ms"
        print(f"{name:26}{cost}{every_s:6.0f} s{sum(steps) / every_s:8.1%}", flush=True)
        gc.collect()


if __name__ == "__main__":
    main()
