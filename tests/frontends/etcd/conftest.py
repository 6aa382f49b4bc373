"""Fixtures for the etcd front end: a one-member cluster and a client."""

import pytest
from etcd_cluster import Stage


@pytest.fixture
def stage(tmp_path):
    """A new one-member cluster."""
    with Stage(tmp_path, options={"election_timeout_ms": 50}) as made:
        yield made


@pytest.fixture
def client(stage):
    return stage.client()


@pytest.fixture
def short_slices(monkeypatch):
    """Limit watches to one page of work per turn, however fast the machine is.

    List this fixture before `client`: the watches read these values when the first client connects.
    """
    for name in ("SLICE_S", "EVENT_S"):
        monkeypatch.setattr(f"comitia.frontends.etcd.watches.{name}", 0.0)
