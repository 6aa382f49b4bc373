"""Locks keep their time to live when one process's clock is an hour ahead or behind."""

from __future__ import annotations

import time
from pathlib import Path

import pytest
from processes import Cluster, comitia, wait

from comitia.torture.faults import faketime, wrong_wall_clock

pytestmark = pytest.mark.usefixtures("steady")


def lie(monkeypatch: pytest.MonkeyPatch, ahead: str) -> None:
    """Have processes that start from now on take the time for another."""
    assert faketime() is not None
    for name, value in (wrong_wall_clock() | {"FAKETIME": ahead}).items():
        monkeypatch.setenv(name, value)


@pytest.mark.peer("faketime")
@pytest.mark.slow
@pytest.mark.parametrize("ahead", ["+1h", "-1h"])
def test_locks_live_as_long_as_they_were_given_whoever_leads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ahead: str
) -> None:
    cluster = Cluster(tmp_path)
    try:
        cluster.start(1)
        cluster.start(2)
        with monkeypatch.context() as patch:
            lie(patch, ahead)
            cluster.start(3)
        cluster.settle()
        right, wrong = cluster.client(1), cluster.client(3)
        assert wait(lambda: right.set("lock", "me", nx=True, ex=600), "a lock")
        transfer = ("leader", "transfer", "n3", "--node", f"127.0.0.1:{cluster.http[3]}")
        for leads in (False, True):
            if leads:
                if cluster.leader() != 3:
                    # On a busy machine it may not be ready to take over the first time.
                    wait(lambda: "n3 leads" in comitia(*transfer, code=None), "n3 as leader")
                assert cluster.leader() == 3
            assert wrong.set("anything", 1)
            for client in (right, wrong):
                assert client.get("lock") == b"me"
                assert 500 < client.ttl("lock") <= 600
                assert not client.set("lock", "thief", nx=True, ex=600)
            assert wrong.set("short", "x", px=500)
            at_s = int(time.time()) + 1
            assert right.set("until", "x", exat=at_s)
            wait(lambda: right.get("short") is None and right.get("until") is None, "an end")
            assert time.time() > at_s - 0.5
    finally:
        cluster.stop()
