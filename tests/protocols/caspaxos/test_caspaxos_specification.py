"""CasPaxos.tla rejects the steps of a broken proposer or acceptor."""

from dataclasses import replace

import pytest
from caspaxos_mutants import MUTANTS, ForgetsItsRound
from refinements import fails

from comitia.protocols.caspaxos import PROTOCOL
from comitia.sim.run import Settings

HASTY = Settings(liveness=False, options={"collect_ms": (5, 20), "retry_ms": (20, 40)})


@pytest.mark.slow
@pytest.mark.parametrize(
    "mutant",
    [mutant for mutant in MUTANTS if mutant is not ForgetsItsRound],  # an assertion finds it first
    ids=lambda mutant: mutant.__name__,
)
def test_the_specification_refuses(mutant) -> None:
    assert fails(replace(PROTOCOL, make=mutant), range(100), HASTY)
