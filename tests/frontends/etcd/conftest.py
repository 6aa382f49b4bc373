"""Fixtures of this folder."""

import pytest
from etcd_cluster import Stage


@pytest.fixture
def stage(tmp_path):
    """A new cluster of one."""
    with Stage(tmp_path, options={"election_timeout_ms": 50}) as made:
        yield made


@pytest.fixture
def client(stage):
    return stage.client()


@pytest.fixture
def short_slices(monkeypatch):
    """Watches do one page of work in a turn, however fast the machine is.

    Name it before `client`: the watches read these values when the first client connects.
    """
    for name in ("SLICE_S", "EVENT_S"):
        monkeypatch.setattr(f"comitia.frontends.etcd.watches.{name}", 0.0)
