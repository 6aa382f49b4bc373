"""Features that need Linux are not attempted on other platforms."""

from __future__ import annotations

from types import SimpleNamespace

import click
import pytest

from comitia.cli.commands.test import torture
from comitia.torture import faults


@pytest.mark.parametrize("has_prlimit", [True, False])
def test_torture_fills_disks_only_with_linuxs_prlimit(
    has_prlimit: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    resource = SimpleNamespace(prlimit=None) if has_prlimit else SimpleNamespace()
    monkeypatch.setattr(faults, "resource", resource)
    cluster = SimpleNamespace(settings={"protocol": "raft"}, relayed=True)
    possible = faults.FaultInjector.possible.fget(SimpleNamespace(cluster=cluster, gate=None))
    assert ("full-disk" in possible) == has_prlimit
    if not has_prlimit:
        with pytest.raises(click.UsageError, match="needs Linux"):
            torture.check_faults(("full-disk",), "redis")
