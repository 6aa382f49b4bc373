"""The leader delays a busy member's batch only to combine it with those of other busy members."""

from __future__ import annotations

import asyncio
import math

import pytest
from fake_cluster import Cluster

from comitia.service import proposals
from comitia.service.backend import ignore_replies
from comitia.service.batching import leader as pacing
from comitia.service.batching.leader import LONGEST_S, LeaderPacing

CYCLE_S, ROUND_S = 0.002, 0.001


def after_rounds(commands: dict[int, int], cycle_s=CYCLE_S, round_s=ROUND_S) -> LeaderPacing:
    """Return the leader's view at time 0, when it has proposed the batches of many rounds."""
    paced = LeaderPacing()
    for now_s in (cycle_s * number for number in range(-100, 1)):
        for member in commands:
            paced.came(member, now_s)
        paced.proposed(1, now_s)
        for member, count in commands.items():
            paced.decided(member, count, now_s + round_s)
    return paced


def test_a_round_begins_when_all_busy_members_have_sent_their_batches() -> None:
    paced = after_rounds({1: 20, 2: 20, 3: 20})
    for member in (1, 2):
        paced.came(member, CYCLE_S)
        assert paced.begins_s() > CYCLE_S
    paced.came(3, CYCLE_S)
    assert paced.begins_s() == -math.inf


def test_once_a_round_has_begun_its_other_batches_follow() -> None:
    assert after_rounds({1: 20, 2: 20}).begins_s() == -math.inf


@pytest.mark.parametrize("commands", [{1: 20}, {1: 20, 2: 3}, {1: 3, 2: 20}, {1: 1, 2: 1, 3: 1}])
def test_a_member_with_few_commands_neither_waits_nor_is_waited_for(commands) -> None:
    paced = after_rounds(commands)
    paced.came(1, CYCLE_S)
    assert paced.begins_s() == -math.inf


def test_nothing_waits_between_distant_members() -> None:
    paced = after_rounds({1: 20, 2: 20}, cycle_s=1.5 * LONGEST_S, round_s=LONGEST_S)
    paced.came(1, 1.5 * LONGEST_S)
    assert paced.begins_s() == -math.inf


def test_a_member_that_falls_silent_delays_one_batch_by_one_round() -> None:
    paced = after_rounds({1: 20, 2: 20})
    paced.came(1, CYCLE_S)
    assert paced.begins_s() == pytest.approx(CYCLE_S + ROUND_S)
    paced.proposed(1, 2 * CYCLE_S)
    paced.came(1, 3 * CYCLE_S)
    assert paced.begins_s() < 3 * CYCLE_S


def test_a_pipeline_does_not_wait_out_the_pauses_of_another_client() -> None:
    paced = after_rounds({1: 20, 2: 20}, cycle_s=5 * ROUND_S)
    paced.came(1, 5 * ROUND_S)
    assert paced.begins_s() == -math.inf


def test_a_quick_member_does_not_wait_for_a_slower_one_that_is_not_due() -> None:
    paced = LeaderPacing()
    for tick in range(-300, 1):  # n1 sends a batch in every round, n2 in every third
        members = (1, 2) if tick % 3 == 0 else (1,)
        for member in members:
            paced.came(member, tick * ROUND_S)
        paced.proposed(1, tick * ROUND_S)
        for member in members:
            paced.decided(member, 20, (tick + 1) * ROUND_S)
    paced.came(1, ROUND_S)
    assert paced.begins_s() == -math.inf


def test_the_leader_proposes_a_held_batch_when_another_comes_or_its_time_is_over(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now_s = [CYCLE_S]
    monkeypatch.setattr(proposals, "time", type("Clock", (), {"monotonic": lambda: now_s[0]}))
    monkeypatch.setattr("comitia.service.batching.pending.time", proposals.time)
    monkeypatch.setattr("comitia.service.batching.coalescing.time", proposals.time)
    monkeypatch.setattr("comitia.service.batching.coalescing.SOON_S", 0.0)

    async def main() -> None:
        cluster = Cluster()
        leader = cluster.hosts[1]
        leader.service._proposals.pacing = after_rounds({1: 20, 2: 20})

        def write(member: int) -> None:
            cluster.hosts[member].service.write(
                [[b"INCR", b"n"]] * 4 * pacing.MANY, 0, ignore_replies
            )
            cluster.run(3)

        write(2)
        assert not cluster.log and leader.service.intake.for_others
        write(1)
        assert len(cluster.log) == 2 and not leader.service.intake.for_others
        now_s[0] += CYCLE_S
        write(2)
        assert len(cluster.log) == 2
        now_s[0] += 2 * CYCLE_S
        while not leader.woken:  # by its timer
            await asyncio.sleep(0.001)
        leader.turn()
        assert len(cluster.log) == 3

    asyncio.run(asyncio.wait_for(main(), 60))
