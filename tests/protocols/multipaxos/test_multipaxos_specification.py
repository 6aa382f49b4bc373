"""MultiPaxos.tla rejects the steps of broken Multi-Paxos variants."""

import pytest
from refinements import CLIENTS, READS, REFINEMENT, TOO_LITTLE, breaking, explored, refused
from test_multipaxos_mutants import BY_SIMULATION

from comitia.protocols.multipaxos import PROTOCOL
from comitia.protocols.multipaxos.models import window_not_kept
from pages.mutant_tables import known

ALLOWED = {
    "a decision is taken to speak of any ballot's pvalue": "a wrong delivery is found first",
    "a deposed leader refuses what it has proposed": CLIENTS,
    "a new leader serves reads before it has performed what others may have": READS,
    "a lease lasts ten times too long": READS,
    "an acceptor promises to others while a lease runs": READS,
    "a leader keeps its lease when it hands over": READS,
    "a restart forgets what those had decided who may be stopped": TOO_LITTLE,
}


@pytest.mark.slow
@breaking(BY_SIMULATION, ALLOWED)
def test_the_specification_refuses(mutant, settings, request) -> None:
    refused(PROTOCOL, mutant, (known("multipaxos", mutant, request) or 0, *range(300)), settings)


@pytest.mark.slow
def test_the_specification_refuses_acceptors_that_take_over_too_early() -> None:
    assert explored(PROTOCOL, window_not_kept(), 10_000).property == REFINEMENT
