"""Zab.tla rejects the steps of broken ZAB variants."""

from dataclasses import replace
from functools import partial

import pytest
from refinements import CLIENTS, MEMBERS, READS, REFINEMENT, TOO_LITTLE, breaking, explored, refused
from test_zab_mutants import BY_SIMULATION

from comitia.protocols.zab import PROTOCOL
from comitia.protocols.zab.models import OPTIONS, OracleServer, recovery
from pages.mutant_tables import known

ALLOWED = {
    "a leader that gives up refuses what others may still commit": CLIENTS,
    "a follower that waits for a snapshot in phase 3 is sent it only once": TOO_LITTLE,
    "a snapshot holds the first configuration, not that of its last transaction": MEMBERS,
    "a lease lasts ten times too long": READS,
}


@pytest.mark.slow
@breaking(BY_SIMULATION, ALLOWED)
def test_the_specification_refuses(mutant, settings, request) -> None:
    refused(PROTOCOL, mutant, (known("zab", mutant, request) or 0, *range(300)), settings)


@pytest.mark.heavy
def test_the_specification_refuses_a_past_in_which_one_server_delivered_alone() -> None:
    model = recovery()
    nodes = {**model.nodes, 2: partial(OracleServer, 2, (1, 2, 3), OPTIONS)}
    assert explored(PROTOCOL, replace(model, nodes=nodes), 10).property == REFINEMENT
