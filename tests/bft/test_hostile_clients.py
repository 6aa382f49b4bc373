"""A client with a valid key writes the log entries itself."""

import random

import pytest

from comitia.bft import is_authorized, storage_quota
from comitia.bft.ledger import Ledger
from comitia.bft.messages import LEVEL, pack
from comitia.bft.objects.service import ObjectMultiplexer
from comitia.bft.replica_redis import (
    NOT_FOR_CLIENTS,
    NOT_SIMPLE,
    TOO_MUCH_WORK,
    ReplicaRedis,
    SimpleRedis,
)
from comitia.bft.replica_votes import ReplicaVote, decode_vote, encode_vote
from comitia.bft.storage_quota import CLIENT_FULL, SHARED_FULL
from comitia.kernel import replace
from comitia.machines.exactly_once import Batch, SessionTable, encode_batch
from comitia.machines.redis import only_reads
from comitia.machines.redis.databases import with_database
from comitia.machines.redis.transactions import INTERNAL, encode_exec
from comitia.protocols.pbft.state import VOTE_PREFIX

BATCH = Batch(-1, 1, 2, 2, 1000, [[b"GET", b"k"]])


@pytest.mark.parametrize(
    "changes",
    [
        {"sequence": 0, "finished": 0},
        {"sequence": 1 << 20, "finished": 1 << 20},
        {"incarnation": 1 << 60},
        {"finished": 1},
        {"origin": -2},
        {"time_ms": -1},
        {"commands": [[]]},
    ],
)
def test_replicas_order_no_batch_that_a_correct_client_would_not_send(changes):
    assert is_authorized(-1, encode_batch(BATCH))
    assert not is_authorized(-1, encode_batch(replace(BATCH, **changes)))


@pytest.mark.parametrize("depth", [500, 100_000])
def test_a_deeply_nested_batch_is_refused(depth):
    empty = encode_batch(replace(BATCH, commands=[]))
    assert not is_authorized(-1, empty[:-1] + b"\x91" * depth + b"\x01")


@pytest.mark.parametrize("command", [[b"LEVEL", b"99"], [b"USER", b"default", b"off"]])
def test_a_client_cannot_send_the_commands_of_members(command):
    machine = ReplicaRedis(LEVEL)
    before = machine.digest()
    assert machine.apply([command, with_database(1, command)], 0, -1) == [NOT_FOR_CLIENTS] * 2
    machine.apply([encode_exec(b"1", [command, [b"TIGHT"] * 5000 + command])], 0, -1)
    assert machine.digest() == before


def test_beside_an_object_a_command_stores_no_more_than_was_sent():
    large = [b"setrange", b"k", b"5000000", b"x"]
    commands = [
        large,
        encode_exec(b"1", [large]),
        [b"SADD", b"k", b"x"],
        encode_exec(b"1", [[b"INCR", b"k"]]),
    ]
    sessions = SessionTable(SimpleRedis(LEVEL, timed=False))
    _, _, replies = sessions.apply(encode_batch(replace(BATCH, commands=commands)))
    assert replies == [NOT_SIMPLE, NOT_SIMPLE, NOT_SIMPLE, [1]]


def beside_an_object():
    return ObjectMultiplexer(SimpleRedis(LEVEL, timed=False), Ledger)


def send(machine, *lines, client=-1, time_ms=0):
    commands = [line.replace("DO ", "COORDINATION.DO ").encode().split() for line in lines]
    return machine.apply(commands, time_ms, client)


@pytest.fixture
def small_quotas(monkeypatch):
    monkeypatch.setattr(storage_quota, "SHARED_BYTES", 6000)
    monkeypatch.setattr(storage_quota, "CLIENT_BYTES", 6000)


def test_a_transaction_from_a_key_does_not_bypass_the_simple_commands():
    replies = send(beside_an_object(), "RPUSH t 4 SETRANGE k 4000000 x", "EXEC 1 0 t 5")
    assert replies == [5, NOT_SIMPLE]


def test_a_client_that_fills_its_quotas_keeps_nobody_else_from_locking(small_quotas):
    machine = beside_an_object()
    send(machine, "DO OPEN c1/a 1000 -")
    for n in range(10):
        replies = send(machine, f"SET {n} x") + send(machine, f"DO HOLD c1/a {n} {n} 1 -")
    assert replies == [SHARED_FULL, CLIENT_FULL]
    assert send(machine, "DO OPEN c2/a 1000 -", "DO HOLD c2/a 1 x 1 -", client=-2)[1] > 0
    replies = send(machine, "WATCH 1 k", "DO RENEW c1/a", "DO DROP c1/a 0", "DEL 0")
    assert replies == [CLIENT_FULL, 2, 1, 1]
    assert send(machine, "INCR new", "DO HOLD c1/a 20 x 1 -") == [1, 0]


@pytest.mark.heavy
def test_a_restored_replica_refuses_the_same_commands(small_quotas):
    lines = [
        "SET # x PX 5", "1 INCRBY # 99999", "MSET # a #b b", "RPUSH l# a b", "LPOP l#",
        "1 DEL #", "EXEC # 3 SET # y", "WATCH # # k", "UNWATCH #", "DO OPEN c1/# 9 -",
        "DO HOLD c1/0 # x 1 -", "DO DROP c1/0 #", "DO CLOSE c1/#", "DO COUNT c 1", "DEL # #b l#",
    ]  # fmt: skip
    rng, one, other, seen = random.Random(1), beside_an_object(), beside_an_object(), []
    for time_ms in range(150):
        request = [line.replace("#", str(rng.randrange(3))) for line in rng.choices(lines, k=2)]
        other.restore(list(one.snapshot()))
        seen += send(one, *request, time_ms=time_ms)
        assert send(other, *request, time_ms=time_ms) == seen[-2:]
    assert SHARED_FULL in seen and CLIENT_FULL in seen


def test_one_request_cannot_list_all_locks_again_and_again():
    machine = beside_an_object()
    replies = send(machine, *["application VERSION", "COORDINATION.ASK PLACES"] * 100)
    assert (replies[1], replies[-1]) == ([], TOO_MUCH_WORK)
    assert machine.read([[b"COORDINATION.ASK", b"PLACES"]]) == [[]]


def test_a_vote_with_a_nested_extra_field_is_no_vote():
    vote = encode_vote(ReplicaVote(1, 0, 2, None, ()))
    length, *rest = vote.removeprefix(VOTE_PREFIX)
    longer = VOTE_PREFIX + bytes([length + 1, *rest]) + b"\x91" * 500 + b"\x01"
    assert decode_vote(vote) is not None and decode_vote(longer) is None


@pytest.mark.heavy
def test_malformed_commands_neither_stop_nor_split_replicas():
    words = [*INTERNAL, *with_database(1, [b"SET"]), b"GET", b"BLPOP", b"XREAD", b"EVAL", b"KEA"]
    words += [b"COORDINATION.DO", b"", b"0", b"1", b"2", b"-1", b"9" * 30, b"\xff"]
    rng = random.Random(1)
    one, other = (SessionTable(ReplicaRedis(LEVEL, timed=False)) for _ in range(2))
    for number in range(1, 3000):
        command = rng.choices(words, k=rng.randint(1, 6))
        if only_reads(command):
            one.machine.read([command])
        entry = encode_batch(Batch(-1, 1, number, number, number, [command]))
        assert pack(one.apply(entry)[2]) == pack(other.apply(entry)[2])
    other.restore(list(other.snapshot()))
    assert one.digest() == other.digest()
