"""Features that need Linux are not attempted on other platforms."""

from __future__ import annotations

from types import SimpleNamespace

import click
import pytest

from comitia.cli.commands.test import torture
from comitia.torture import faults


@pytest.mark.parametrize("platform", ["linux", "darwin"])
def test_torture_fills_disks_only_on_linux(platform: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (faults, torture):
        monkeypatch.setattr(module, "sys", SimpleNamespace(platform=platform))
    cluster = SimpleNamespace(settings={"protocol": "raft"}, relayed=True)
    possible = faults.FaultInjector.possible.fget(SimpleNamespace(cluster=cluster, gate=None))
    assert ("full-disk" in possible) == (platform == "linux")
    if platform != "linux":
        with pytest.raises(click.UsageError, match="needs Linux"):
            torture.check_faults(("full-disk",), "redis")
