"""A short request cannot make a state machine allocate a multiple of its data in one step."""

import tracemalloc
from contextlib import contextmanager

import msgspec
import pytest

from comitia.machines import memory_check
from comitia.machines.etcd import long_reads, requests
from comitia.machines.etcd.errors import EtcdError
from comitia.machines.etcd.machine import Etcd, encode
from comitia.machines.exactly_once import NOT_BUILT, Batch, SessionTable
from comitia.machines.redis.machine import Redis
from comitia.machines.redis.scripts import engine
from comitia.machines.redis.transactions import encode_exec
from comitia.machines.sliced_work import run_to_completion
from comitia.machines.zookeeper import acl
from comitia.machines.zookeeper.wire_records import KeeperError
from comitia.service.stalls.runaway import Runaway

REPEATED = b"local t, s = {}, ('x'):rep(1e4) for i = 1, ARGV[1] do t[i] = s end "


@contextmanager
def little_memory():
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < 3 << 20
    finally:
        tracemalloc.stop()


@pytest.fixture(autouse=True)
def low_thresholds(monkeypatch):
    monkeypatch.setattr(engine, "COPIED", 1 << 20)
    monkeypatch.setattr(memory_check, "HARMLESS_BYTES", 1 << 20)


@contextmanager
def lacking_memory():
    def refuse(size):
        raise Runaway

    with little_memory(), memory_check.checking_memory(refuse):
        yield


@pytest.mark.parametrize("count", [b"1000", b"5000"])
@pytest.mark.parametrize(
    "use",
    [
        b"return redis.call('EXISTS', unpack(t))",
        b"pcall(redis.pcall, 'EXISTS', unpack(t))",
        b"return struct.pack('s', unpack(t))",
        b"pcall(bit.bor, unpack(t))",
        b"return redis.acl_check_cmd('EXISTS', unpack(t))",
    ],
)
def test_a_script_that_repeats_a_string_is_interrupted_only_if_memory_is_lacking(use, count):
    machine, command = Redis(4), [b"EVAL", REPEATED + use, b"0"]
    assert machine.apply([[*command, b"200"]]) == Redis(3).apply([[*command, b"200"]])
    with lacking_memory(), pytest.raises(Runaway):
        machine.apply([[*command, count]])


def executed(machine, *commands):
    """Return the replies to one batch, and the sessions with the machine."""
    sessions, batch = SessionTable(machine), Batch(1, 1, 1, 1, 5, commands)
    return sessions.apply(sessions.encode(batch))[2], sessions


@pytest.mark.parametrize("count", [b"1000", b"5000"])
def test_a_script_with_too_large_a_result_loses_only_that(count):
    script = [b"EVAL", REPEATED + b"redis.call('INCR', 'n') return t", b"0"]
    commands = [*script, count], [b"INCR", b"n"], [*script, b"1"]
    (result, *rest), rich = executed(Redis(4), *commands)
    assert len(result) == int(count)
    with lacking_memory():
        replies, poor = executed(Redis(4), *commands)
    assert replies == [NOT_BUILT, *rest]
    assert poor.digest() == rich.digest()


@pytest.mark.parametrize("result", [b"s", b"{1, s}"])
def test_the_results_of_the_scripts_in_one_batch_count_together(result):
    script = [b"EVAL", b"redis.call('INCR', 'n') local s = ('x'):rep(1e5) return " + result, b"0"]
    commands = [*[script] * 40, [b"GET", b"n"]]
    expected, rich = executed(Redis(4), *commands)
    with lacking_memory():
        replies, poor = executed(machine := Redis(4), *commands)
        assert replies == [*expected[:2], *[NOT_BUILT] * 38, b"40"]
        assert poor.digest() == rich.digest()
        assert machine.apply([script]) == expected[:1]


@pytest.mark.parametrize("size", [20_000, 100_000])
@pytest.mark.parametrize("copy", [b"GETRANGE s 1 -1", b"SUBSTR s 0 -2", b"DUMP s", b"DUMP list"])
@pytest.mark.parametrize("is_transaction", [False, True])
def test_a_batch_of_many_copies_loses_only_replies(size, copy, is_transaction):
    commands = [*[copy.split()] * 200, [b"INCR", b"n"], [b"GETRANGE", b"s", b"-2", b"999999"]]

    def execute():
        machine = Redis(4)
        machine.apply([[b"SET", b"s", b"x" * size], [b"RPUSH", b"list", b"x" * size]])
        batch = [encode_exec(b"1", commands)] if is_transaction else commands
        replies, sessions = executed(machine, *batch)
        assert machine.read(commands[:1]) != [NOT_BUILT]
        return replies[0] if is_transaction else replies, sessions

    expected, rich = execute()
    with lacking_memory():
        replies, poor = execute()
    built = replies.index(NOT_BUILT)
    assert built and replies == [*expected[:built], *[NOT_BUILT] * (200 - built), 1, b"xx"]
    assert poor.digest() == rich.digest()


@pytest.mark.parametrize("call", [b"'GETRANGE', 's', 1, -1", b"'Dump', 's'"])
def test_a_script_gets_every_copy_because_it_may_store_it(call):
    script = b"for i = 1, 9 do redis.call('INCRBY', 'n', #redis.pcall(%b)) end" % call
    commands = [b"SET", b"s", b"x" * 100_000], [b"EVAL", script, b"0"], [b"GET", b"n"]
    expected, _ = executed(Redis(4), *commands)
    with lacking_memory():
        assert executed(Redis(4), *commands)[0] == expected


ALL = {"key": b"\0", "range_end": b"\0"}
RANGE, PUT = {"request_range": ALL}, {"request_put": {"key": b"written"}}


def transaction(*steps):
    return [b"TXN", b"", encode({"success": [*steps, PUT]})]


def etcd_with(keys):
    machine = Etcd()
    for key in range(keys):
        machine.apply([[b"PUT", b"", encode({"key": b"%d" % key, "value": bytes(100_000)})]])
    return machine


REPLACEMENTS = [{"request_put": {"key": b"%d" % key, "prev_kv": True}} for key in range(40)]
LARGE_RESPONSES = {
    "one range": (40, [transaction(RANGE)]),
    "many ranges": (1, [transaction(*[RANGE] * 20)]),
    "nested": (1, [transaction({"request_txn": {"success": [RANGE] * 8}})]),
    "many transactions": (1, [transaction(RANGE)] * 40),
    "previous values": (40, [transaction(*REPLACEMENTS)]),
    "deleted values": (40, [[b"DELETE", b"", encode({**ALL, "prev_kv": True})]]),
}


@pytest.mark.parametrize("name", LARGE_RESPONSES)
def test_a_write_of_etcd_with_too_large_a_response_loses_only_that(name):
    keys, commands = LARGE_RESPONSES[name]
    commands = [*commands, [b"PUT", b"", encode({"key": b"written", "prev_kv": True})]]
    expected, rich = executed(etcd_with(keys), *commands)
    assert sum(len(response) for _, response in expected) > 800_000
    machine = etcd_with(keys)
    with lacking_memory():
        replies, poor = executed(machine, *commands)
    assert replies[-2:] == [NOT_BUILT, expected[-1]]
    assert poor.digest() == rich.digest()


def test_a_reading_transaction_with_too_large_a_response_is_refused():
    machine, request = etcd_with(2), msgspec.convert({"success": [RANGE] * 50}, requests.Txn)
    with lacking_memory(), pytest.raises(EtcdError, match="lacks the memory"):
        run_to_completion(long_reads.transaction(machine, b"", request))


def test_bitop_converts_one_source_at_a_time():
    with little_memory():
        commands = [[b"SET", b"a", b"x" * 50_000], [b"BITOP", b"OR", b"b", *[b"a"] * 200]]
        assert Redis(4).apply(commands)[1] == 50_000


def test_an_acl_is_refused_before_it_repeats_a_long_identity():
    client = acl.encode_identities([(b"digest", bytes(50_000))])
    with little_memory(), pytest.raises(KeeperError):
        acl.resolve(acl.encoded([(n, b"auth", b"") for n in range(500)]), client, True)
