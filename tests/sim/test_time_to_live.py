"""A time to live measures elapsed time, even when clocks drift, jump or go back."""

from __future__ import annotations

import pytest
from timekeeper import PROTOCOL, Timekeeper

from comitia.sim.faults.kinds import parse_faults
from comitia.sim.mutants import Mutant, kill, replaced
from comitia.sim.run import Settings, simulate

SETTINGS = Settings(
    faults=parse_faults("network,crash,blackout,pause,clock,jump,backwards,sync"),
    clients=0,
    liveness=False,
)

MUTANTS = [
    replaced("keys expire by wall clocks", time_ms=Timekeeper.wall_ms),
    replaced("a member that starts again has forgotten the time", stable=()),
    replaced("elapsed time is read from the wall clock", elapsed_ms=Timekeeper.wall_ms),
]


@pytest.mark.slow
def test_no_key_ends_early_and_none_lives_long_whatever_wall_clocks_show() -> None:
    for seed in range(150):
        assert simulate(PROTOCOL, seed, SETTINGS).failure is None


@pytest.mark.heavy
@pytest.mark.parametrize("mutant", MUTANTS, ids=str)
def test_a_member_that_trusts_its_wall_clock_breaks_the_promise(mutant: Mutant) -> None:
    assert kill(PROTOCOL, mutant, 300, SETTINGS).invariant == "TimeToLiveIsElapsedTime"
