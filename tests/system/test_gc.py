"""Pauses of the garbage collector, and the bounded collections of a member."""

import gc
from types import SimpleNamespace

import pytest

from comitia.system import bounded_collector
from comitia.system.bounded_collector import (
    BURST_BYTES,
    BURST_S,
    FREEZE_AFTER_S,
    LONG_S,
    TOO_LONG_S,
    WORK_S,
)
from comitia.system.gc import paused


def test_a_pause_that_begins_as_another_ends_leaves_the_collector_on(monkeypatch):
    (other := paused()).__enter__()

    def is_enabled_just_before_the_other_ends():
        monkeypatch.undo()
        other.__exit__(None, None, None)
        return False

    monkeypatch.setattr(gc, "isenabled", is_enabled_just_before_the_other_ends)
    with paused():
        pass
    was_enabled = gc.isenabled()
    gc.enable()
    assert was_enabled


@pytest.mark.parametrize(
    ("worked_s", "grown_bytes", "collection_s", "expected"),
    [
        (WORK_S / 2, 0, 0, []),
        (WORK_S, 0, FREEZE_AFTER_S / 2, ["all"]),
        (WORK_S, 0, 2 * FREEZE_AFTER_S, ["all", "freeze"]),
        (WORK_S, 0, 2 * LONG_S, ["all", "freeze"]),
        (WORK_S, 0, 2 * TOO_LONG_S, ["all", "freeze"]),
        (WORK_S, 2 * BURST_BYTES, 0, ["young", "freeze"]),
        (2 * BURST_S, 0, 0, ["young", "freeze"]),
    ],
)
def test_a_member_freezes_what_would_make_its_collections_long(
    monkeypatch, worked_s, grown_bytes, collection_s, expected
):
    used, calls = SimpleNamespace(cpu_s=0, bytes=0), []

    def collect(generation=2):
        calls.append("all" if generation == 2 else "young")
        used.cpu_s += collection_s

    clock = SimpleNamespace(process_time=lambda: used.cpu_s, thread_time=lambda: used.cpu_s)
    monkeypatch.setattr(bounded_collector, "time", clock)
    monkeypatch.setattr(bounded_collector, "resident_bytes", lambda pid: used.bytes)
    monkeypatch.setattr(gc, "collect", collect)
    monkeypatch.setattr(gc, "freeze", lambda: calls.append("freeze"))
    collector = bounded_collector.BoundedCollector()
    used.cpu_s, used.bytes = worked_s, grown_bytes
    with paused():
        collector.collect_if_due()
    assert calls == []
    collector.collect_if_due()
    collector.collect_if_due()
    assert calls == expected
    for first_call in ("young" if collection_s > LONG_S else "all", "all"):
        calls.clear()
        used.cpu_s += 2 * WORK_S
        collector.collect_if_due()
        assert calls[:1] == ([] if collection_s > TOO_LONG_S else [first_call])
