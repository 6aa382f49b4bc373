"""The limit of scripts and their counts of subscribers depend on the log alone."""

import pytest

from comitia.bft.replica_redis import NOT_FOR_CLIENTS, ReplicaRedis, SimpleRedis
from comitia.machines.redis import Redis
from comitia.machines.redis.command_spec import unknown_command
from comitia.machines.redis.scripts import engine
from comitia.machines.redis.scripts.receivers import with_receivers
from comitia.machines.redis.transactions import encode_exec

pytestmark = pytest.mark.heavy

COMMANDS = b"while true do redis.call('INCR', 'n') end"
INSTRUCTIONS = b"while true do redis.call('INCR', 'n') for i = 1, 5000 do end end"
RAISE = [b"SCRIPTLIMIT", b"600000"]
PUBLISH = [b"EVAL", b"return redis.call('PUBLISH', ARGV[1], '')", b"0", b"news"]
COUNTED = with_receivers(PUBLISH, {b"news": (2, 0)})


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(engine, "STEPS", 500_000)
    monkeypatch.setattr(engine, "CALLS", 1000)


def rounds(machine, script):
    error, count = machine.apply([[b"EVAL", script, b"0"], [b"GETDEL", b"n"]])
    assert "takes too long" in error.text
    assert ("script-max-commands" in error.text) == (machine.level >= 8)
    return int(count)


@pytest.mark.parametrize("script", [COMMANDS, INSTRUCTIONS])
def test_a_restored_member_stops_a_script_where_the_others_do(script):
    machine, restored = Redis(8), Redis()
    usual = rounds(machine, script)
    for factor in 3, 2, 1:
        before = machine.digest()
        machine.apply([[b"SCRIPTLIMIT", b"%d" % (200_000 * factor)]])
        assert machine.digest() != before
        restored.restore(list(machine.snapshot()))
        count = rounds(machine, script)
        assert rounds(restored, script) == count == pytest.approx(factor * usual, rel=0.05)


def test_a_long_script_leaves_nothing_for_the_next_under_a_lower_limit():
    machine = Redis(8)
    usual = rounds(machine, INSTRUCTIONS)
    long = [b"EVAL", b"for i = 1, 1e6 do end return 1", b"0"]
    assert machine.apply([RAISE, long, [b"SCRIPTLIMIT", b"200000"]])[1] == 1
    assert rounds(machine, INSTRUCTIONS) == usual


def test_a_library_must_load_within_the_default_limit():
    text = b"#!lua name=l\nfor i = 1, 1e6 do end redis.register_function('f', function() end)"
    assert "timeout" in Redis(8).apply([RAISE, PUBLISH, [b"FUNCTION", b"LOAD", text]])[2].text


@pytest.mark.parametrize("kind", [Redis, ReplicaRedis])
def test_level_7_answers_as_its_release_does(kind):
    machine = kind(7)
    for command in RAISE, COUNTED:
        replies = machine.apply([command, encode_exec(b"1", [command])], 0, -1)
        assert replies == [unknown_command(command), [unknown_command(command)]]
    assert rounds(machine, COMMANDS) == 1000
    assert "module" not in machine.apply([[b"EVAL", b"redis.call('JSON.GET')", b"0"]])[0].text


def test_level_7_beside_an_object_refuses_them_like_any_unknown_command():
    unknown, *replies = SimpleRedis(7).apply([[b"UNKNOWN"], RAISE, COUNTED], 0, -1)
    assert replies == [unknown, unknown]


def test_no_client_of_pbft_chooses_the_counts():
    replies = ReplicaRedis(8).apply([COUNTED, encode_exec(b"1", [COUNTED])], 0, -1)
    assert replies == [NOT_FOR_CLIENTS, [unknown_command(COUNTED)]]


def test_no_client_of_pbft_raises_the_limit():
    machine = ReplicaRedis(8)
    assert machine.apply([RAISE, encode_exec(b"1", [RAISE])], 0, -1)[0] == NOT_FOR_CLIENTS
    assert machine.script_commands == 200_000


def test_counts_hold_for_one_script_and_may_be_malformed():
    machine = Redis(8)
    assert machine.apply([COUNTED, PUBLISH]) == [2, 0]
    for command in COUNTED[:1], COUNTED[:3], [COUNTED[0], b"\xc1", *PUBLISH]:
        assert "malformed" in machine.apply([encode_exec(b"1", [command])])[0][0].text
