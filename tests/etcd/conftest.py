"""Fixtures of this folder."""

import pytest
from etcd_stage import Stage


@pytest.fixture
def stage(tmp_path):
    """A new cluster of one."""
    with Stage(tmp_path, options={"election_timeout_ms": 50}) as made:
        yield made


@pytest.fixture
def client(stage):
    return stage.client()
