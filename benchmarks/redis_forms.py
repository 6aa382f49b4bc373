"""Compares the forms of SET that caches and locks send with redis-server, on loopback.

    python benchmarks/redis_forms.py [--rounds 5] [--seconds 0.5]

64 clients each wait for their reply, at the leader of three nodes and at a redis-server that syncs
before each reply.  The script prints the median ratio of their rates for each form, and that ratio
relative to the one of a plain SET.  DELEX needs Redis 8.4 on the PATH, and is left out otherwise.
"""

from __future__ import annotations

import tempfile
from itertools import cycle
from pathlib import Path
from statistics import median

import redis
from harness import CLIENTS, ComitiaLauncher, argument_parser, loopback

from comitia.bench.drivers.redis import RedisDriver
from comitia.bench.launchers import RedisLauncher
from comitia.bench.load import run_load
from comitia.wire.redis.encoder import bulk_command

KEYS = 100
"""Each client cycles through this many keys of its own."""
VALUE, TOKEN = b"x" * 100, b"t" * 20
RELEASE = b"""if redis.call("get", KEYS[1]) == ARGV[1] then
    return redis.call("del", KEYS[1])
else
    return 0
end"""
FORMS = {
    "SET": lambda key: [[b"SET", key, VALUE]],
    "SET EX": lambda key: [[b"SET", key, VALUE, b"EX", b"600"]],
    "SET EX of 2 kB": lambda key: [[b"SET", key, VALUE * 20, b"EX", b"600"]],
    "SET NX PX, then EVAL": lambda key: [
        [b"SET", key, TOKEN, b"NX", b"PX", b"30000"],
        [b"EVAL", RELEASE, b"1", key, TOKEN],
    ],
    "SET NX PX, then DELEX": lambda key: [
        [b"SET", key, TOKEN, b"NX", b"PX", b"30000"],
        [b"DELEX", key, b"IFEQ", TOKEN],
    ],
}


def rate(port: int, form: str, seconds: float) -> float:
    """Return the commands per second with which the server at `port` answers the load `form`."""
    drivers = []
    for client in range(CLIENTS):
        keys = [b"%b:%d:%d" % (form.encode(), client, number) for number in range(KEYS)]
        requests = [bulk_command(command) for key in keys for command in FORMS[form](key)]
        drivers.append(RedisDriver(loopback(port), cycle(requests)))
    return run_load(drivers, seconds=seconds, warm_up_s=seconds / 5).without_errors().rate


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=5, help="how often each load is run")
    parser.add_argument("--seconds", type=float, default=0.5, help="how long each load lasts")
    arguments = parser.parse_args()
    ratios: dict[str, list[float]] = {form: [] for form in FORMS}
    with (
        tempfile.TemporaryDirectory(dir=".") as directory,
        ComitiaLauncher(Path(directory)) as ours,
        RedisLauncher(Path(directory), 1, RedisLauncher.SYNC_EVERY_WRITE) as theirs,
    ):
        ports = [servers.ports[servers.leader()] for servers in (ours, theirs)]
        with redis.Redis(port=ports[1]) as client:
            if b"delex" not in client.command_list():
                del ratios["SET NX PX, then DELEX"]
        for _ in range(arguments.rounds):
            for form, found in ratios.items():
                our_rate, their_rate = (rate(port, form, arguments.seconds) for port in ports)
                found.append(our_rate / their_rate)
    for form, found in ratios.items():
        share = median(found) / median(ratios["SET"])
        print(f"{form:22} {median(found):.2f} of redis-server, {share:.2f} of the ratio of SET")


if __name__ == "__main__":
    main()
