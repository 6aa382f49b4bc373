"""A batch that runs away in the thread of a replay is interrupted as in the event loop."""

import asyncio

import pytest
from stores import redis_on_disk

from comitia.node.storage.compaction import CpuTimer
from comitia.service.stalls import runaway
from comitia.service.stalls.replay_thread import run_slice
from comitia.system.io_thread import IOThread


def test_closing_the_store_ends_a_replay_that_uses_only_cached_keys(tmp_path, monkeypatch):
    def steps():
        while machine.apply([[b"INCR", b"cached"]]):
            pass
        yield False

    machine, thread = redis_on_disk(1 << 20, tmp_path), IOThread("replay")
    monkeypatch.setattr(runaway, "LONGEST_S", 0.01)
    with pytest.raises(runaway.TookTooLong):
        asyncio.run(run_slice(thread, steps(), CpuTimer(), machine.close_files))
    assert thread.drain(0)
