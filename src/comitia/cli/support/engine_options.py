"""The option `--on`, and the other parts that the commands with campaigns share."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

import click

from comitia.system.resource_limits import processors

if TYPE_CHECKING:
    from comitia.campaigns import Bundle

PROCESSES = "processes"

on_option = click.option(
    "--on",
    default=PROCESSES,
    show_default=True,
    metavar="ENGINE",
    help="Where the work runs: the processes of this machine, a Dask scheduler (tcp://HOST:PORT) "
    "or Spark (spark://HOST:PORT, yarn).",
)


def slots(on: str, jobs: int | None) -> int | None:
    """Return how many tasks may run at once; None leaves this to the cluster."""
    return jobs or (processors() if on == PROCESSES else None)


def bundle_of(target: str, specifications: Iterable[str | None] = ()) -> Bundle:
    """Return the user's files that workers need for `target`, which is already imported."""
    from comitia.campaigns import Bundle

    path = target.rpartition(":")[0]
    module = Path(path).stem if path.endswith(".py") else path
    return Bundle.of([module] if module else [], filter(None, specifications))
