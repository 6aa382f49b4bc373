"""Equal states have equal digests, whatever happened to a member; others have not."""

import pytest

from comitia.machines.cluster_state import LEVEL
from comitia.machines.contents import ContentQuery
from comitia.machines.etcd.machine import Etcd
from comitia.machines.redis import Redis
from comitia.machines.redis.types import chunked_dict, lists, streams
from comitia.machines.zookeeper.machine import ZooKeeper
from comitia.service.contents.hashing import ContentHasher
from comitia.service.contents.tally import differing_parts
from comitia.torture.redis.random_commands import CALLS, calls


def begin(machine, part=""):
    return ContentHasher("test", machine, ContentQuery(part))


def finish(hasher):
    while hasher.advance():
        pass
    assert "unreadable data" not in hasher.digests.parts
    return hasher.digests


def digests(machine, part=""):
    return finish(begin(machine, part))


def redis_after(*lines, level=LEVEL):
    machine = Redis(level)
    machine.apply([line.encode().split() for line in lines], 1000)
    return machine


@pytest.mark.parametrize("kind", CALLS)
def test_overlapping_comparisons_and_snapshots_each_see_their_own_time(kind, monkeypatch):
    commands, machine, restored, readers = calls(kind, 200, 5), Redis(LEVEL), Redis(), []
    for start in range(0, 200, 50):
        readers.append((digests(machine), begin(machine), machine.snapshot()))
        machine.apply(commands[start : start + 50], start)
    for module in (chunked_dict, lists, streams):
        monkeypatch.setattr(module, "PIECE", 16)
    for wanted, hasher, snapshot in reversed(readers):
        assert finish(hasher) == wanted
        machine.apply(commands[:50], 1000)
        restored.restore(snapshot)
        assert digests(restored) == wanted
    assert not any(db._frozen for db in machine._databases)


VALUES = ["SET s 1", "HSET h f 1", "RPUSH l a b", "SADD t a", "ZADD z 1 a", "XADD x 1 f 1"]
CHANGES = ["SET s 2", "DEL s", "EXPIRE s 9", "HSET h f 2", "LMOVE l l LEFT RIGHT", "SADD t b"]


@pytest.mark.parametrize("change", [*CHANGES, "ZADD z 2 a", "XSETID x 5", "SET new 1"])
def test_any_change_of_a_redis_key_is_narrowed_down_to_it(change):
    machines = redis_after(*VALUES), redis_after(*VALUES, change)
    (part,) = differing_parts([digests(each) for each in machines])
    keys = differing_parts([digests(each, part) for each in machines])
    assert keys == (f"db0 key '{change.split()[1]}'",)


def test_reads_leave_no_trace():
    machine = redis_after(*VALUES)
    before = digests(machine)
    machine.read([[b"3", b"GET", b"s"], [b"RANDOMKEY"], [b"EVAL_RO", b"return 1", b"0"]], 5000)
    assert digests(machine) == before


def compacted_etcd():
    machine = Etcd()
    store = machine.store
    for number in range(40):
        key = b"k%d" % (number % 7)
        store.delete([key]) if number % 5 == 4 and key in store.live else store.put(key, b"v", 0)
        store.commit()
    store.compact(30)
    return machine


def test_an_interrupted_compaction_of_etcd_changes_no_digest():
    machine, restored = compacted_etcd(), Etcd()
    wanted, steps = digests(machine), 0
    while machine.store.free(3):
        steps += 1
        restored.restore(machine.snapshot())
        assert digests(machine) == digests(restored) == wanted
    assert steps > 5


def test_the_encodings_change_only_together_with_their_format():
    """Otherwise members of two releases would take each other for damaged.

    The feature level is part of the contents.  Such members share that of the older release.
    """
    locks = "COORDINATION.DO OPEN me 5000 title", "COORDINATION.DO HOLD me 1 lock 1 v"
    machines = redis_after(*VALUES, "EXPIRE s 9", *locks, level=4), compacted_etcd(), ZooKeeper()
    found = [
        (d.format, sum(map(int.from_bytes, d.parts.values())) % 10**9)
        for d in map(digests, machines)
    ]
    assert found == [("1", 653926197), ("1", 121757834), ("1", 831679730)]
