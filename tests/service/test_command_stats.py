"""Clients cannot make the statistics of commands grow."""

from itertools import product

import pytest

from comitia.frontends.redis.stats_command_names import RedisCommandNaming
from comitia.frontends.registry import secondary_machines
from comitia.machines.reply import Failure
from comitia.service.command_stats import MAX_ERROR_CODES, CommandStats, MultiplexedNaming


@pytest.fixture
def stats():
    return CommandStats(MultiplexedNaming(RedisCommandNaming(), secondary_machines()))


@pytest.mark.parametrize("machine", secondary_machines())
@pytest.mark.parametrize("beside", [[], [[b"GET", b"k"]], [[b"3", b"GET", b"k"]]])
def test_only_the_name_of_another_service_remains_of_its_commands(stats, machine, beside):
    for number in range(3):
        commands = [[machine, b"document %d" % number], *beside]
        stats.answered(commands, [Failure("secret"), *[b"v"] * len(beside)], 0.0, reads=False)
    assert stats.commands.keys() - {b"get"} == {machine}
    assert (stats.commands[machine].calls, stats.commands[machine].failed) == (3, 3)
    assert not stats.errors


def test_all_spellings_of_a_command_share_one_entry(stats):
    commands = [[bytes(letters), b"k"] for letters in product(b"gG", b"eE", b"tT")]
    stats.answered(commands, [Failure("WRONGTYPE")] * 8, 0.0, reads=True)
    assert [(name, each.calls, each.failed) for name, each in stats.by_name()] == [("get", 8, 8)]


def test_the_codes_of_errors_have_a_bound_and_every_error_counts(stats):
    texts = ["x" * 100_000, *(f"CODE{number} text" for number in range(300)), "CODE0"]
    stats.answered([[b"EVAL"]] * len(texts), [*map(Failure, texts)], 0.0, reads=False)
    assert len(stats.errors) == MAX_ERROR_CODES
    assert max(map(len, stats.errors)) < 10
    assert (stats.errors["CODE0"], stats.errors.total()) == (2, len(texts))
