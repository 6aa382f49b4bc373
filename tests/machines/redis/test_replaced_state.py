"""A member that installs a snapshot frees its old keys, without the garbage collector."""

import weakref

import pytest
from stores import redis_on_disk, unused_redis

from comitia.kernel import DecodeError
from comitia.machines.cluster_state import LEVEL
from comitia.machines.redis import Redis
from comitia.machines.redis.databases import Databases
from comitia.machines.reply import Failure
from comitia.system import gc

COMMANDS = b"SET k v EX 100", b"1 RPUSH l a", b"EVAL return(1) 0", b"NOTIFY KEA"


@pytest.mark.heavy
@pytest.mark.in_memory("a replaced store is closed, so a snapshot in progress fails")
def test_a_replaced_state_is_freed_once_its_last_snapshot_is_complete():
    machine = Redis(LEVEL)
    machine.subscribe(lambda messages: None)
    machine.listen(lambda events: None)
    machine.track(lambda keys: None)
    replies = machine.apply([each.split() for each in COMMANDS])
    assert not any(isinstance(each, Failure) for each in replies), replies
    state = machine._databases
    parts = [weakref.ref(each) for each in (state, state.engine, *state)]
    del state
    expected, in_progress = list(machine.snapshot()), machine.snapshot()
    with gc.paused():
        machine.restore(Redis(LEVEL).snapshot())
        assert list(in_progress) == expected
        assert all(each() is None for each in parts)


@pytest.mark.parametrize("cache_bytes", [0, 1 << 20])
def test_a_replaced_store_is_freed_with_its_cache(cache_bytes):
    machine = redis_on_disk(cache_bytes)
    for _ in range(2):  # the second batch can find all its keys in the cache
        machine.apply([each.split() for each in COMMANDS])
    state = machine._databases
    parts = [weakref.ref(each) for each in (state, state.cache, state.engine, *state)]
    del state
    with gc.paused():
        machine.restore(redis_on_disk().snapshot())
        assert [each() for each in parts] == [None] * len(parts)


@pytest.mark.parametrize("make", [unused_redis, redis_on_disk], ids=["memory", "disk"])
def test_the_keys_of_a_snapshot_that_fails_to_load_are_freed(make, monkeypatch):
    machine, loaded, restore = make(), [], Databases.restore

    def note_and_restore(state, *arguments):
        loaded.append(weakref.ref(state))
        return restore(state, *arguments)

    machine.apply([each.split() for each in COMMANDS])
    monkeypatch.setattr(Databases, "restore", note_and_restore)
    with gc.paused():
        with pytest.raises(DecodeError):
            machine.restore([*machine.snapshot(), b"corrupt"])
        assert [each() for each in loaded] == [None]
    assert machine.read([[b"GET", b"k"]]) == [b"v"]
