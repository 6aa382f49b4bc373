"""The memory of three nodes during an hour of the commands that the extension in C handles.

    python benchmarks/endurance.py [--minutes 60] [--rate 5000]

The number of keys is bounded.  Memory grows with the log and falls after each snapshot, so a leak
shows in the lowest figure of each period.  It needs Linux.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from pathlib import Path
from random import Random

import redis
from cluster import Peers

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


def resident_mb(pid: int) -> float:
    """Return the memory of a process."""
    return int(Path(f"/proc/{pid}/status").read_text().split("VmRSS:")[1].split()[0]) / 1024


def load(client: redis.Redis, random: Random) -> None:
    """Send one pipeline: of one form, so that some only read, or of any."""
    forms = [random.choice(FORMS)] if random.random() < 0.5 else FORMS
    pipeline = client.pipeline(transaction=False)
    for form in random.choices(forms, k=PIPELINE):
        pipeline.execute_command(*form.format(random.randrange(KEYS)).split())
    pipeline.execute(raise_on_error=False)


def main() -> None:
    """Print the lowest and the highest memory of each node, for each period."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--rate", type=int, default=5000, help="the most commands a second")
    parser.add_argument("--port", type=int, default=23000, help="the first of 30 free ports")
    arguments = parser.parse_args()
    print(f"The extension in C is {extension.described()}")
    with tempfile.TemporaryDirectory(dir=".") as directory:
        peers = Peers(Path(directory).resolve(), arguments.port)
        try:
            peers.comitia()
            clients = [redis.Redis(port=arguments.port + id) for id in (1, 2, 3)]
            random, sent, begun_s = Random(1), 0, time.monotonic()
            for period in range(1, PERIODS + 1):
                minutes = arguments.minutes * period / PERIODS
                seen: dict[str, list[float]] = {name: [] for name in peers.processes}
                while time.monotonic() < begun_s + 60 * minutes:
                    next_s = time.monotonic() + 1
                    for _ in range(arguments.rate // PIPELINE):
                        load(random.choice(clients), random)
                        sent += PIPELINE
                    for name, process in peers.processes.items():
                        seen[name].append(resident_mb(process.pid))
                    time.sleep(max(0, next_s - time.monotonic()))
                spans = (f"{name} {min(mb):.0f} to {max(mb):.0f} MB" for name, mb in seen.items())
                print(f"{minutes:4.1f} minutes, {sent:11,} commands:", ", ".join(spans), flush=True)
        finally:
            peers.stop()


if __name__ == "__main__":
    main()
