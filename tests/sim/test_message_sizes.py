"""The simulator measures the messages of every protocol."""

import pytest
from replicated_logs import LOGS

from comitia.protocols import load
from comitia.sim.mutants import replaced
from comitia.sim.run import Settings, simulate


@pytest.mark.heavy
@pytest.mark.parametrize("name", [*LOGS, "caspaxos", "abd", "paxos"])
def test_a_message_that_exceeds_a_scaled_frame_fails_the_run(name):
    protocol = replaced("frames of ten bytes", largest_message=10).apply_to(load(name))
    assert simulate(protocol, 1, Settings(faults=())).failure.invariant == "MessagesFit"
