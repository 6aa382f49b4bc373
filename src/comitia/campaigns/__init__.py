"""Runs seeds, searches and histories on many processes: those of this machine, or of a cluster.

    from functools import partial
    from comitia import campaigns, protocols

    results = campaigns.seeds(partial(protocols.load, "raft"), range(10_000), out="campaign")
    assert not results.tally.failed and not results.lost

A campaign has one *driver*, which hands out *tasks* and keeps the results.  An *engine* is any
`concurrent.futures.Executor` that brings a task to a *worker* (`engines.py`).  The worker runs the
task in a *child* process that it can watch and end (`child.py`).  Tasks write only whole files, and
the driver counts each piece of work once, so an engine may run any task twice.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from comitia.campaigns.bundle import Bundle
    from comitia.campaigns.engines import SparkJobs
    from comitia.campaigns.errors import CampaignError
    from comitia.campaigns.judging import SplitVerdict, histories
    from comitia.campaigns.results import Results
    from comitia.campaigns.searching import search
    from comitia.campaigns.simulating import seeds
    from comitia.campaigns.splitting import Unsplittable

__all__ = [
    "Bundle",
    "CampaignError",
    "Results",
    "SparkJobs",
    "SplitVerdict",
    "Unsplittable",
    "histories",
    "search",
    "seeds",
]

_MODULES = {
    "Bundle": "bundle",
    "CampaignError": "errors",
    "Results": "results",
    "SparkJobs": "engines",
    "SplitVerdict": "judging",
    "Unsplittable": "splitting",
    "histories": "judging",
    "search": "searching",
    "seeds": "simulating",
}


def __getattr__(name: str) -> Any:
    """Import on demand, so that a child loads only the code of its own kind of campaign."""
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    if name == "search":
        import_module(f"{__name__}.engines").needed("numpy", "search")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
