"""Measures the share of a core that an idle embedded member takes while its program waits.

python benchmarks/idle_member.py [--members 3] [--seconds 10]

The other members run in processes of their own, and are not counted.
"""

from __future__ import annotations

import argparse
import multiprocessing
import tempfile
import threading
import time
from typing import Any

import comitia
from comitia.ops.local_cluster import Ports

SETTLE_S = 2


class Counter:
    def __init__(self) -> None:
        self.count = 0

    @comitia.command
    def add(self) -> None:
        self.count += 1

    @comitia.query
    def value(self) -> int:
        return self.count


def opened(data: str, members: dict[int, str], node: int) -> Any:
    cluster = {"members": members, "node": node} if len(members) > 1 else {}
    return comitia.open(Counter, f"{data}/n{node}", **cluster)


def serve(data: str, members: dict[int, str], node: int) -> None:
    with opened(data, members, node):
        threading.Event().wait()


def report(what: str, seconds: float) -> None:
    time.sleep(SETTLE_S)
    began_s = time.process_time()
    time.sleep(seconds)
    print(f"{what:40} {(time.process_time() - began_s) / seconds:6.1%}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--members", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=10)
    chosen = parser.parse_args()
    members = {id: f"127.0.0.1:{at.peer}" for id, at in Ports.free(chosen.members).items()}
    with tempfile.TemporaryDirectory() as data:
        start = multiprocessing.get_context("spawn").Process
        others = [start(target=serve, args=(data, members, id)) for id in members if id != 1]
        for process in others:
            process.start()
        try:
            with opened(data, members, 1) as counter, comitia.connect(counter) as session:
                with comitia.within(60):
                    counter.add()
                report("idle", chosen.seconds)
                held = session.lock("x").acquire()
                waiter = threading.Thread(target=lambda: session.lock("x").acquire().release())
                waiter.start()
                report("with a held and a waiting lock", chosen.seconds)
                held.release()
                waiter.join()
                threading.Thread(target=list, args=(counter.value.watch(),)).start()
                report("with a session and a watch", chosen.seconds)
        finally:
            for process in others:
                process.kill()
                process.join()


if __name__ == "__main__":
    main()
