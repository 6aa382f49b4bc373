"""Model checking of small Viewstamped Replication clusters, and of mutants."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

import pytest
from test_viewstamped_mutants import FEW_COMMIT, FEW_START_A_VIEW

from comitia.check import breadth_first, space_of
from comitia.check.report import Limits, Report
from comitia.kernel import Model, NodeId
from comitia.protocols.viewstamped import PROTOCOL
from comitia.protocols.viewstamped.models import (
    OPTIONS,
    Impatient,
    crashes,
    dropping_transfer,
    forgotten_log,
    views,
)
from comitia.sim.mutants import Mutant


def explore(model: Model) -> Report:
    return breadth_first(space_of(model, PROTOCOL.invariants))


@pytest.mark.slow
def test_a_change_of_view_keeps_every_promise_in_every_order() -> None:
    report = explore(views())
    assert report.outcome == "holds", report.counterexample
    assert report.states > 100_000


@pytest.mark.campaign
def test_a_primary_that_crashes_at_any_moment_keeps_every_promise_in_every_order() -> None:
    report = explore(crashes())
    assert report.outcome == "holds", report.counterexample
    assert report.states == 3_620_012


@pytest.mark.slow
def test_without_recovery_a_log_in_memory_loses_what_was_executed() -> None:
    report = explore(forgotten_log())
    assert (report.outcome, report.property) == ("broken", "CommittedSurvive")


@pytest.mark.slow
def test_state_transfer_loses_nothing_in_any_order_of_what_follows() -> None:
    """The paper's loses an op six steps later; ours, after the same events, none in eight."""
    paper = dropping_transfer()
    report = explore(paper)
    assert (report.outcome, report.property) == ("broken", "CommittedSurvive")
    ours = replace(paper, nodes=views().nodes, breaks="")
    report = breadth_first(space_of(ours, PROTOCOL.invariants), Limits(depth=8))
    assert report.outcome == "cut", report.counterexample
    assert report.states > 10_000


@pytest.mark.slow
@pytest.mark.parametrize("mutant", [FEW_COMMIT, FEW_START_A_VIEW], ids=str)
def test_a_mutant_is_caught_by_exhaustive_search(mutant: Mutant) -> None:
    broken = type("Broken", (Impatient,), mutant.attributes)
    members = (1, 2, 3)
    nodes: dict[NodeId, Callable[[], Impatient]] = {
        id: partial(broken, id, members, OPTIONS) for id in members
    }
    report = explore(replace(views(), nodes=nodes))
    assert report.outcome == "broken"
