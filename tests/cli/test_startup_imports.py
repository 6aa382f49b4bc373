"""Commands start quickly, because they import only what they need."""

from __future__ import annotations

import subprocess
import sys

import pytest


@pytest.mark.slow
@pytest.mark.parametrize(
    ("modules", "needless"),
    [
        (
            "comitia.cli.commands.operate.status",
            {"structlog", "comitia.node.host", "comitia.machines"},
        ),
        (
            "comitia.cli.commands.run.serve, comitia.frontends.registry",
            {"comitia.protocols.pbft", "lupa"},
        ),
    ],
)
def test_a_command_imports_nothing_large_that_it_does_not_need(modules: str, needless) -> None:
    program = f"import sys, {modules}; print(*sys.modules)"
    imported = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert needless.intersection(imported) == set()
