"""Runs large SQL jobs on three members, and measures what they cost everybody else.

    python benchmarks/sql_large_jobs.py [--rows 2000000] [--megabytes 1000]

Meanwhile one client reads another table of the same database, and one sets a Redis key.  The memory
is the largest sum of the peaks of a member and its engine so far.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple

import redis
from harness import argument_parser, memory_bytes
from sql import with_children

import comitia.sqlite
from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.system.ports import free_block

NUMBERS = "WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {})"


class Result(NamedTuple):
    """The figures of one job."""

    job: str
    seconds: float
    longest_select_s: float
    longest_set_s: float
    memory_mb: int
    elections: int


def jobs(rows: int, megabytes: int) -> dict[str, str]:
    return {
        f"insert {rows:,} rows": f"""CREATE TABLE t AS {NUMBERS.format(rows)}
            SELECT i, random() AS k, hex(randomblob(40)) AS v FROM n""",
        "rebuild and index them": """BEGIN; CREATE TABLE new AS SELECT *, 0 AS added FROM t;
            DROP TABLE t; ALTER TABLE new RENAME TO t; CREATE INDEX by_k ON t (k); COMMIT""",
        f"insert {megabytes:,} MB": f"""CREATE TABLE large AS {NUMBERS.format(megabytes * 100)}
            SELECT randomblob(10000) FROM n""",
        "VACUUM": "VACUUM",
    }


def longest_s(action: Callable[[], object], job: Future) -> float:
    longest = 0.0
    while not job.done():
        began_s = time.monotonic()
        action()
        longest = max(longest, time.monotonic() - began_s)
        time.sleep(0.05)
    return longest


def measure(directory: Path, rows: int, megabytes: int) -> Iterator[Result]:
    cluster = LocalCluster(directory, Ports.free(3))
    cluster.doors = {"sql": free_block(range(3))}
    with ExitStack() as stack, ThreadPoolExecutor(2) as threads:
        stack.callback(cluster.stop)
        cluster.start_all()
        list(cluster.wait_until_served())
        leader = cluster.leader()
        url = f"comitia://127.0.0.1:{cluster.door('sql', leader)}?time_limit=3600"
        writer, reader = (
            stack.enter_context(closing(comitia.sqlite.connect(url, 60, check_same_thread=False)))
            for _ in range(2)
        )
        keys = stack.enter_context(redis.Redis(port=cluster.ports[leader].redis))
        writer.execute("CREATE TABLE other AS SELECT 1")
        for name, script in jobs(rows, megabytes).items():
            began_s, epoch = time.monotonic(), cluster.status(leader).epoch
            job = threads.submit(writer.executescript, script)
            sets = threads.submit(longest_s, lambda: keys.set("key", 1), job)
            select_s = longest_s(lambda: reader.execute("SELECT * FROM other").fetchall(), job)
            job.result()
            memory = max(
                sum(memory_bytes(pid, "VmHWM") for pid in with_children([member.pid]))
                for member in cluster.processes.values()
            )
            seconds, elections = time.monotonic() - began_s, cluster.status(leader).epoch - epoch
            yield Result(name, seconds, select_s, sets.result(), memory // 10**6, elections)
        assert reader.execute("SELECT count(*) FROM t").fetchone() == (rows,)


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--rows", type=int, default=2_000_000)
    parser.add_argument("--megabytes", type=int, default=1000)
    arguments = parser.parse_args()
    line = "{}: {:.1f} s; longest SELECT {:.2f} s, longest SET {:.2f} s; {} MB; {} elections"
    with tempfile.TemporaryDirectory() as directory:
        for result in measure(Path(directory), arguments.rows, arguments.megabytes):
            print(line.format(*result), flush=True)


if __name__ == "__main__":
    main()
