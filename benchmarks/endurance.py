"""Looks for memory leaks: three nodes run the commands that the C extension handles for an hour.

    python benchmarks/endurance.py [--minutes 60] [--rate 5000]

The number of keys is bounded.  Memory grows with the log and falls after each snapshot, so a leak
shows in the lowest figure of each period.  It needs Linux.
"""

from __future__ import annotations

import tempfile
import time
from pathlib import Path
from random import Random

import redis
from harness import ComitiaLauncher, argument_parser, memory_bytes

from comitia import extension

PERIODS = 6
KEYS = 5000
PIPELINE = 50
VALUE = "x" * 200
FORMS = (
    f"SET s{{0}} {VALUE}", f"SET s{{0}} {VALUE} EX 5", f"SETEX s{{0}} 5 {VALUE}", "GET s{0}",
    "MGET s{0} n{0}", "EXISTS s{0}", "EXPIRE s{0} 5", "DEL s{0}", "INCR n{0}", "INCRBY n{0} 7",
    "HSET h{0} f v", "HGET h{0} f", "LPUSH l{0} v", "RPUSH l{0} v", "DEL l{0}",
    "INCR h{0}",  # usually an error
)  # fmt: skip


def load(client: redis.Redis, rng: Random) -> None:
    """Send one pipeline.  Half of them repeat a single command, so that some only read."""
    forms = [rng.choice(FORMS)] if rng.random() < 0.5 else FORMS
    pipeline = client.pipeline(transaction=False)
    for form in rng.choices(forms, k=PIPELINE):
        pipeline.execute_command(*form.format(rng.randrange(KEYS)).split())
    pipeline.execute(raise_on_error=False)


def main() -> None:
    """Print the lowest and the highest memory of each node, for each period."""
    parser = argument_parser(__doc__)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--rate", type=int, default=5000, help="the limit of commands per second")
    parser.add_argument("--port", type=int, default=23000, help="the first of 30 free ports")
    arguments = parser.parse_args()
    print(f"The extension in C is {extension.described()}")
    with (
        tempfile.TemporaryDirectory(dir=".") as directory,
        ComitiaLauncher(Path(directory), first_port=arguments.port) as nodes,
    ):
        nodes.leader()
        clients = [redis.Redis(port=port) for port in nodes.ports]
        rng, sent, begun_s = Random(1), 0, time.monotonic()
        for period in range(1, PERIODS + 1):
            minutes = arguments.minutes * period / PERIODS
            seen: dict[int, list[float]] = {index: [] for index in nodes.processes}
            while time.monotonic() < begun_s + 60 * minutes:
                next_s = time.monotonic() + 1
                for _ in range(arguments.rate // PIPELINE):
                    load(rng.choice(clients), rng)
                    sent += PIPELINE
                for index, process in nodes.processes.items():
                    seen[index].append(memory_bytes(process.pid) / 2**20)
                time.sleep(max(0, next_s - time.monotonic()))
            spans = (
                f"n{index + 1} {min(mb):.0f} to {max(mb):.0f} MB" for index, mb in seen.items()
            )
            print(f"{minutes:4.1f} minutes, {sent:11,} commands:", ", ".join(spans), flush=True)


if __name__ == "__main__":
    main()
