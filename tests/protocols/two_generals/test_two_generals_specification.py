"""TwoGenerals.tla allows every handshake, even one that fails, and rejects broken generals."""

from dataclasses import replace

import pytest
from refinements import REFINEMENT, explored

from comitia.check import Outcome
from comitia.kernel.model import anything
from comitia.protocols.two_generals import PROTOCOL, General, models
from comitia.sim.mutants import Mutant, edited

MUTANTS = [
    edited("a messenger counts twice", General.on_message, "+= 1", "+= 2"),
    edited("a messenger counts after dawn", General.on_message, " and self.decision is None", ""),
    edited("a general attacks whatever came", General.on_timer, "RETREAT", "ATTACK"),
]


@pytest.mark.parametrize("model", PROTOCOL.models)
def test_the_specification_allows(model) -> None:
    report = explored(PROTOCOL, replace(model(), ends=anything), 10_000)
    assert report.outcome is Outcome.HOLDS, report.counterexample


@pytest.mark.parametrize("mutant", MUTANTS, ids=str)
def test_the_specification_refuses(mutant: Mutant) -> None:
    with replace(mutant, owner=General).patched():
        report = explored(PROTOCOL, replace(models.cautious(), ends=anything), 10_000)
    assert report.property == REFINEMENT, report
