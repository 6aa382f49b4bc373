"""The digests of Redis keys on disk depend on the keys, and not on the cache or on restarts."""

import pytest
from stores import redis_on_disk, unused_redis

from comitia.machines.contents import ContentQuery
from comitia.machines.redis import value_cache
from comitia.service.contents.hashing import ContentHasher
from comitia.service.contents.tally import differing_parts
from comitia.torture.redis.random_commands import CALLS, calls


def digests(machine, part="", meanwhile=()):
    hasher = ContentHasher("redis", machine, ContentQuery(part))
    machine.apply(meanwhile)
    while hasher.advance():
        pass
    assert "unreadable data" not in hasher.digests.parts
    return hasher.digests


@pytest.mark.parametrize("kind", CALLS)
def test_caches_restarts_and_later_commands_change_no_digest(kind, monkeypatch):
    monkeypatch.setattr(value_cache, "DEFERRED_BYTES", 0)
    monkeypatch.setattr(value_cache, "INLINE_BYTES", 12)
    commands, cached, uncached = calls(kind, 150, 7), redis_on_disk(1 << 30), redis_on_disk(0)
    for machine in (cached, uncached):
        for start in range(0, 100, 20):
            machine.apply(commands[start : start + 20], 1000 * start)
    expected, restarted, restored = digests(uncached), unused_redis(), unused_redis()
    restarted.restore_checkpoint(filter(None, uncached.checkpoint("")), "")
    monkeypatch.setattr(value_cache, "LARGE_BYTES", 10)
    restored.restore(uncached.snapshot())
    for machine in (cached, restarted, restored):
        assert digests(machine, meanwhile=commands[100:]) == expected


@pytest.mark.parametrize("change", [b"SET s 2", b"DEL s", b"EXPIRE h 9", b"HSET h f 2"])
def test_a_change_is_narrowed_down_to_its_key(change):
    machines = redis_on_disk(), redis_on_disk()
    for machine in machines:
        machine.apply([b"SET s 1".split(), b"HSET h f 1".split()])
    machines[1].apply([change.split()])
    part = differing_parts([digests(each) for each in machines])[0]
    keys = differing_parts([digests(each, part) for each in machines])
    assert keys == (f"db0 key '{change.split()[1].decode()}'",)
