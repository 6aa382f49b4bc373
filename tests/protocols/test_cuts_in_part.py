"""A connected quorum makes progress even if one of its members still hears the old leader."""

from __future__ import annotations

from itertools import permutations

import pytest
from hand_world import HandWorld
from replicated_logs import every_log

from comitia.protocols import load

LASTS_MS = 10_000
CASES = tuple(permutations(range(1, 6), 3))
"""Of five members: who leads, who still hears it, and who is alone."""


@pytest.mark.slow
@every_log
@pytest.mark.parametrize("case", CASES, ids=str)
def test_a_quorum_goes_on_although_the_former_leader_is_heard_by_one_of_it(
    protocol: str, case: tuple[int, int, int]
) -> None:
    leader, bridge, alone = case
    world = HandWorld(load(protocol), 5)
    world.elect(leader)
    world.propose(leader, "before")
    quorum = {*world.voters} - {leader, alone}
    world.cut = {
        (a, b)
        for a, b in permutations(world.voters, 2)
        if not {a, b} <= quorum and {a, b} != {leader, bridge}
    }
    world.elapse(lambda: any(id in quorum for id in world.leaders()), LASTS_MS)
    until_ms = world.time_ms + 1_000
    world.elapse(lambda: world.time_ms >= until_ms)
    (chosen,) = quorum.intersection(world.leaders())
    world.propose(chosen, "after")
    assert world.values(chosen)[-1] == "after"
