"""Executing a batch of similar commands at once equals executing them one by one."""

import random

import pytest

from comitia.machines.cluster_state import LEVEL
from comitia.machines.redis.key_listeners import BatchEvents
from comitia.machines.redis.machine import Redis
from comitia.machines.reply import Failure

KEYS = [b"k%d" % number for number in range(30)]


def some(rng: random.Random) -> list[list[bytes]]:
    """Return a batch: mostly of one kind, sometimes with others among it."""
    kinds = [
        lambda: [b"SET", rng.choice(KEYS), b"%d" % rng.randrange(100)],
        lambda: [b"GET", rng.choice(KEYS)],
        lambda: [b"SET", rng.choice(KEYS), b"short", b"PX", b"%d" % rng.randrange(1, 9)],
        lambda: [b"RPUSH", rng.choice(KEYS), b"element"],
        lambda: [b"SET", rng.choice(KEYS)],
        lambda: [b"set", rng.choice(KEYS), b"small letters"],
    ]
    kind = rng.choice(kinds)
    other = rng.choice(kinds) if rng.random() < 0.3 else kind
    return [(other if rng.random() < 0.1 else kind)() for _ in range(rng.randrange(1, 40))]


@pytest.mark.heavy
@pytest.mark.parametrize("heard", [False, True])
@pytest.mark.parametrize("seed", range(20))
def test_a_batch_does_what_its_commands_do_one_by_one(seed: int, heard: bool) -> None:
    rng = random.Random(seed)
    together, singly = Redis(LEVEL), Redis(LEVEL)
    touched: list[set[object]] = [set(), set()]
    if heard:
        for machine, places in zip((together, singly), touched, strict=True):

            def hear(news: BatchEvents, places: set[object] = places) -> None:
                places.update(news.touched)

            machine.listen(hear)
    snapshot, then = iter(()), b""
    for time_ms in range(100):
        batch, told = some(rng), []
        if time_ms % 20 == 10:
            snapshot, then = together.snapshot(), together.digest()
            kept = [next(snapshot)]
        replies = together.apply(batch, time_ms, told=told.extend if rng.random() < 0.5 else None)
        assert told in ([], list(replies))
        assert list(replies) == [singly.apply([each], time_ms)[0] for each in batch]
        assert touched[0] == touched[1]
        assert heard or not touched[0]
        touched[0].clear(), touched[1].clear()
        if time_ms % 20 == 19:  # the snapshot shows the moment when it was taken
            copy = Redis()
            copy.restore([*kept, *snapshot])
            assert copy.digest() == then
    assert together.digest() == singly.digest()


def test_a_list_among_strings_is_refused_alone() -> None:
    machine = Redis(LEVEL)
    machine.apply([[b"SET", b"a", b"1"], [b"RPUSH", b"list", b"x"]])
    one, wrong, none = machine.read([[b"GET", b"a"], [b"GET", b"list"], [b"GET", b"no"]])
    assert one == b"1"
    assert isinstance(wrong, Failure)
    assert wrong.text.startswith("WRONGTYPE")
    assert none is None
