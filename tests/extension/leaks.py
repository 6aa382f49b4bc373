"""Calls every function of the extension 20 times a round:  python leaks.py ROUNDS

It prints the growth in the number of memory blocks, and of references to four shared objects.
"""

from __future__ import annotations

import gc
import sys
from contextlib import suppress
from itertools import count
from random import Random

from plain_commands import KNOWN, command

from comitia.extension import native
from comitia.machines.redis import Redis
from comitia.machines.redis.command import LEVEL
from comitia.machines.reply import OK
from comitia.machines.sessions import Batch, Sessions, decode_batch, encode_batch
from comitia.serve.redis.access import plain
from comitia.wire.resp import bulk_command, join

PLAIN = plain(LEVEL)


def packed(commands):
    return native.parse(b"".join(map(bulk_command, commands)), PLAIN)


def main(rounds: int) -> None:
    random, sessions = Random(1), Sessions(Redis())
    portions = [[command(random, KNOWN) for _ in range(20)] for _ in range(20)]
    numbers = count(1)

    def fails(commands):
        raise KeyError

    def work() -> None:
        for portion in portions:
            commands = packed(portion)
            commands += packed(portion)
            number = next(numbers)
            _, _, replies = sessions.apply(encode_batch(Batch(1, 1, number, number, 1, commands)))
            join(replies, 2), join([[b"v", None], OK, 10**12], 3), join([1 << 70], 2)
            assert native.misses([None, OK, b"v", 10**12]) == 1 and native.misses([[]]) is None
            assert commands.names() and commands.last and commands == [*commands[:-1], commands[-1]]
            assert packed([*portion, [b"PING"]]) is None
            assert decode_batch(encode_batch(Batch(1, 1, 1, 1, 1, portion))[:-1]) is None
            with suppress(KeyError):
                Redis()._db.execute(
                    packed([[b"SET", b"k", b"v"], [b"HGET", b"k", b"f"]]), 0, 2, fails
                )
            commands += portion
        sessions.machine.apply([[b"FLUSHALL"]])

    def counts() -> list[int]:
        work()
        for _ in range(300):
            sessions.machine.apply(())  # frees what FLUSHALL has left
        gc.collect()
        name = packed([[b"GET", b"k"]]).last
        return [sys.getallocatedblocks(), *map(sys.getrefcount, (OK, None, name, PLAIN[b"SET"]))]

    counts()
    before = counts()
    for _ in range(rounds):
        work()
    print(*(new - old for new, old in zip(counts(), before, strict=True)))


if __name__ == "__main__":
    main(int(sys.argv[1]))
