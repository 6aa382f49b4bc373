"""The declarations, and the manual's list of what is missing, agree with a current Redis."""

import re
from pathlib import Path

import pytest
import redis
from redis_peer import server_of
from test_as_in_redis_8 import SCENES, assert_plays_as_expected

from comitia.frontends.redis.commands.table import TABLE
from comitia.frontends.redis.key_specs import specifications
from comitia.machines.cluster_state import LEVEL
from comitia.machines.redis import DATA
from comitia.machines.redis.acl import categories_of
from comitia.machines.redis.version import redis_version, version_number

pytestmark = pytest.mark.peer("redis-server")

PAGE = Path(__file__).parents[3] / "docs/reference/redis-differences.md"


@pytest.fixture
def ask(peer, redis_server):
    if server_of(peer()) != "redis":
        pytest.skip("needs Redis 8")
    with redis.Redis(port=redis_server, protocol=3) as client:
        client.response_callbacks.clear()
        yield client.execute_command


def test_the_later_commands_are_declared_as_redis_declares_them(ask):
    for command in DATA:
        is_in_redis = command.name != "DELIFEQ" and "." not in command.name
        if max(command.level, command.changed) >= 5 and is_in_redis:
            (info,) = ask("COMMAND INFO", command.name)
            flags = {flag.decode() for flag in info[2]} - {"script_runner"}
            assert (info[1], flags, tuple(info[3:6])) == (
                command.arity, {*command.flags}, command.keys,
            ), command.name  # fmt: skip
            if command.level >= 5:
                assert {name.decode()[1:] for name in info[6]} == {*categories_of(command)}
                (ours,), (theirs,) = specifications(command), info[8]
                assert [flag.encode() for flag in ours[b"flags"]] == [*theirs[b"flags"]]
                assert ours[b"find_keys"] == theirs[b"find_keys"]


def test_the_manual_lists_what_the_reported_version_has_and_comitia_lacks(ask):
    version = version_number(redis_version(LEVEL))
    ours, missing = {command.name for command in TABLE.everything()}, set()
    for top, described in ask("COMMAND DOCS").items():
        subcommands = {} if top == b"cluster" else described.get(b"subcommands", {})
        for word, each in ((top, described), *subcommands.items()):
            name = word.decode().upper()
            if name not in ours and version_number(each[b"since"].decode()) <= version:
                missing.add(name.replace("|", " "))
    section = PAGE.read_text().partition("## Missing features")[2].partition("\nOf what only")[0]
    listed = set(re.findall(r"`([A-Z][A-Z -]+)`", section.partition("|---|")[2]))
    assert listed - ours - {"CLIENT LIST"} == missing


@pytest.mark.usefixtures("ask")
@pytest.mark.parametrize("name", SCENES)
def test_redis_8_gives_the_replies_that_other_tests_expect(name, peer):
    assert_plays_as_expected(peer, name)
