"""A member that installs a snapshot frees its old keys, without the garbage collector."""

import weakref

import pytest

from comitia.machines.cluster_state import LEVEL
from comitia.machines.redis import Redis
from comitia.machines.reply import Failure
from comitia.system import gc

COMMANDS = b"SET k v EX 100", b"1 RPUSH l a", b"EVAL return(1) 0", b"NOTIFY KEA"


@pytest.mark.heavy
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
