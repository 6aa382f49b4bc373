"""Pbft.tla rejects the steps of broken PBFT variants."""

import pytest
from refinements import CLIENTS, REFINEMENT, TOO_LITTLE, breaking, explored, refused
from test_pbft_mutants import CASES

from comitia.protocols.pbft import PROTOCOL
from comitia.protocols.pbft.models import Remaining, succession
from pages.mutant_tables import known

ALLOWED = {
    "the batch is not held against its digest": TOO_LITTLE,
    "a view begins with the VIEW-CHANGEs of f + 1": TOO_LITTLE,
    "the timer starts anew whenever anything is executed": TOO_LITTLE,
    "who missed the last request of an idle cluster never hears of it": TOO_LITTLE,
    "one member's wish is enough to change all members": "the state machine chooses the members",
    "who has lost its disk goes on in any view": "no specification speaks of lost disks",
    "a client believes f + 1 tentative replies": CLIENTS,
    "what was executed early is never taken back": CLIENTS,
    "a NEW-VIEW carries every valid VIEW-CHANGE, however large": "it does not speak of sizes",
    "with MACs, a backup keeps the padding of a PRE-PREPARE": "it does not speak of sizes",
}


@pytest.mark.slow
@breaking(CASES, ALLOWED)
def test_the_specification_refuses(mutant, settings, request) -> None:
    refused(PROTOCOL, mutant, (known("pbft", mutant, request) or 0, *range(300)), settings)


@pytest.mark.heavy
def test_the_specification_refuses_a_batch_of_former_members() -> None:
    credulous = type("Credulous", (Remaining,), {"is_current": lambda self, view: True})
    assert explored(PROTOCOL, succession(credulous), 10_000).property == REFINEMENT
