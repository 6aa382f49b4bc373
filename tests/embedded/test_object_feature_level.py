"""An object has a feature level of Comitia, beside the version of its class."""

from __future__ import annotations

import pytest

import comitia
from comitia.embedded.machine import ObjectMachine, feature_level_command
from comitia.embedded.opaque_object import OpaqueObjectMachine
from comitia.machines.cluster_state import LEVEL, UnsupportedLevel


class Counter:
    def __init__(self) -> None:
        self.count = 0

    @comitia.command
    def add(self) -> int:
        self.count += 1
        return self.count


def add(data, **settings) -> int:
    counter = comitia.open(Counter, data, **settings)
    try:
        return counter.add()
    finally:
        comitia.close(counter)


@pytest.mark.heavy
def test_the_level_rises_with_the_first_write_without_the_setting(tmp_path, monkeypatch) -> None:
    assert add(tmp_path, feature_level=5) == 1
    with monkeypatch.context() as held:
        held.setenv("COMITIA_FEATURE_LEVEL", "5")
        assert add(tmp_path) == 2
    assert add(tmp_path, feature_level=5) == 3
    assert add(tmp_path) == 4
    with pytest.raises(ValueError, match=f"the cluster is at feature level {LEVEL}"):
        add(tmp_path, feature_level=5)
    assert add(tmp_path, feature_level=LEVEL) == 5


def test_snapshots_keep_the_level_also_through_the_tools_that_lack_the_class() -> None:
    machine, opaque, restored = (
        ObjectMachine(Counter()),
        OpaqueObjectMachine(),
        ObjectMachine(Counter()),
    )
    machine.apply([machine.level_command(1), feature_level_command(LEVEL)])
    opaque.restore(machine.snapshot())
    restored.restore(opaque.snapshot())
    assert (restored.feature_level, restored.digest()) == (LEVEL, machine.digest())
    with pytest.raises(UnsupportedLevel):
        machine.apply([feature_level_command(LEVEL + 1)])
