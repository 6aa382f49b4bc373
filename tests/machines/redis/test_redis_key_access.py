"""The ACL checks the keys that a command declares, so the command must change no others."""

import pytest
from acl_calls import calls as calls_of_every_command

from comitia.machines.cluster_state import LEVEL
from comitia.machines.redis import DATA, Redis
from comitia.machines.redis.command_spec import Command
from comitia.machines.redis.key_access import BOTH, WRITE, key_access
from comitia.torture.redis.random_commands import CALLS, LATER_CALLS, calls

NEED_ONLY_READ = ("XREADGROUP", "PFDEBUG")
"""As in Redis: they change a group or an encoding, but no data."""


def count_changed_keys(commands):
    machine, changed, count = Redis(LEVEL), set(), 0
    machine.track(lambda changes: changed.update(changes.keys))
    for args in commands:
        changed.clear()
        machine.apply([args], 1000)
        command = DATA.find(args)
        if isinstance(command, Command) and changed and command.group != "scripting":
            access = key_access(command, args, LEVEL)
            assert changed <= {
                key
                for position, key in enumerate(command.keys_of(args))
                if access[position > 0] in (WRITE, BOTH) or command.name in NEED_ONLY_READ
            }, args
            count += len(changed)
    return count


@pytest.mark.heavy
def test_random_commands_change_only_keys_for_which_they_need_the_right_to_write():
    assert sum(count_changed_keys(calls(kind, 300, 1)) for kind in CALLS | LATER_CALLS) > 500


def test_a_key_or_pattern_with_the_name_of_an_option_does_not_hide_the_target():
    source = b"GEOADD a:1 0 0 x".split()
    storing = [
        words
        for _, words in calls_of_every_command(DATA)
        if words[1:2] == [b"a:1"] and b"asc" in words
    ]
    for words in storing:
        assert count_changed_keys([source, words]) == 2
    assert storing
