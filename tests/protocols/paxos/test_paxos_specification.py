"""Paxos.tla and FastPaxos.tla reject the steps of broken Synod and Fast Paxos variants."""

from dataclasses import replace

import pytest
from paxos_mutants import FAST_MUTANTS
from refinements import REFINEMENT, explored, fails, refused
from test_synod_in_every_order import MUTANTS

from comitia.protocols.paxos import FAST_PAXOS, PROTOCOL
from comitia.protocols.paxos.proposer import Proposer
from comitia.sim.mutants import edited
from comitia.sim.run import Settings

pytestmark = pytest.mark.heavy

NOT_ASKED = {
    "ForgetsItsBallot": "an assertion of the acceptor fails before it accepts a second value",
    "GoesOnAfterARestart": "the same assertion fails",
    "BallotsWithoutAProposer": "the proposers only block each other",
    "MostFrequentValue": "its model begins after two ballots, and the specification before them",
}


@pytest.mark.parametrize(
    "mutant",
    [mutant for mutant in MUTANTS if mutant.__name__ not in NOT_ASKED],
    ids=lambda mutant: mutant.__name__,
)
def test_the_specification_refuses(mutant) -> None:
    report = explored(PROTOCOL, MUTANTS[mutant](), 100_000)
    assert report.property == REFINEMENT, report


@pytest.mark.slow
def test_the_specification_refuses_the_value_of_a_lower_ballot() -> None:
    lowest = edited("the lowest vote counts", Proposer.accept, "max(self", "min(self")
    assert "Safe(b, v)" in refused(PROTOCOL, lowest, range(300)).text


@pytest.mark.slow
@pytest.mark.parametrize("mutant", FAST_MUTANTS, ids=lambda mutant: mutant.__name__)
def test_the_specification_of_fast_paxos_refuses(mutant) -> None:
    assert fails(replace(FAST_PAXOS, make=mutant), range(200), Settings(steps=300, liveness=False))
