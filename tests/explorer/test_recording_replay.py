"""A recorded run can be continued as a live simulation."""

from __future__ import annotations

import pytest

from comitia import protocols
from comitia.explorer.session import Session
from comitia.explorer.trace_to_actions import follow
from comitia.sim.replay.failure_report import record
from comitia.sim.run import Settings


@pytest.mark.parametrize("name", ["raft", "zab", "paxos", "viewstamped"])
def test_a_live_run_comes_to_where_the_recording_is(name: str) -> None:
    faults = ("loss", "delay", "crash")
    settings = Settings(faults=faults, nodes=3, clients=2, steps=100)
    header, events = record(protocols.load(name), 3, settings)
    scenario, done, alike = follow(header, events[:300])
    assert alike and len(done) > 20
    stage = Session(scenario).at(done[-1].at + 1, done)
    recorded: dict[int, dict[str, object]] = {}
    for event in events[:300]:
        if event.kind == "crash" and event.node:
            recorded.pop(event.node, None)
        elif event.view and event.node:
            recorded.setdefault(event.node, {}).update(event.view)
    assert stage.roles() == {id: view["role"] for id, view in recorded.items()}
