"""At each released feature level, the Redis commands are those of the newest release's own table.

Otherwise members of two versions would execute one log differently.
"""

import json
import subprocess
import sys

import pytest
from releases import NEWEST, RELEASES, ROOT, source_of

pytestmark = pytest.mark.slow

RELEASED_LEVEL = RELEASES[NEWEST].feature_level
PROGRAM = """
import json, sys
from dataclasses import replace
sys.path.insert(0, sys.argv[1])
from comitia.machines.redis import DATA
from comitia.machines.redis.acl import categories_of
from comitia.machines.redis.machine import INTERNAL, _bounds

def declare(name, level):
    DATA.command(name, 2, "write", since="", group="", summary="", level=level)(print)

def change(name, **attributes):
    DATA._commands[name] = replace(DATA.get(name), **attributes)

released = int(sys.argv[2])
exec(sys.argv[3])
print(json.dumps([
    [each.name, level, each.level, each.arity, sorted(each.flags), each.keys, each.writes]
    + sorted(categories_of(each))
    for level in range(released + 1)
    for each in DATA.known_at(level).everything()
] + [
    [name.decode(), level, *lengths]
    for level in range(released + 1)
    for name, (_, *lengths) in _bounds(level, False).items()
    if name in INTERNAL
]))
"""


def declarations(source, mistake=""):
    words = [sys.executable, "-c", PROGRAM, source, str(RELEASED_LEVEL), mistake]
    return {(name, str(rest)) for name, *rest in json.loads(subprocess.check_output(words))}


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    return declarations(source_of(NEWEST, tmp_path_factory.mktemp("released")))


def test_no_command_is_added_changed_or_removed_at_a_released_level(released):
    advice = f"declare it with level={RELEASED_LEVEL + 1}, or with `changed` and `formerly`"
    assert declarations(ROOT / "src") == released, advice


def test_each_kind_of_mistake_is_noticed_and_the_next_level_is_free(released):
    mistakes = """
declare("NEW", released)
declare("OLDER", released - 1)
declare("OBJECT|NEW", released)
change(b"GET", arity=-2)
change(b"TTL", logged=True)
change(b"HGET", level=released + 1)
change(b"DEL", categories=("dangerous",))
INTERNAL[b"PREFIX"] = print, 2, 2
declare("NEXT", released + 1)
change(b"LLEN", arity=-2, changed=released + 1, formerly={"arity": 2})
"""
    noticed = {name for name, _ in declarations(ROOT / "src", mistakes) ^ released}
    assert noticed == {"NEW", "OLDER", "OBJECT|NEW", "GET", "TTL", "HGET", "DEL", "PREFIX"}
