"""The leader holds batches as long as its `ProposalRule` says, and then proposes them together."""

from __future__ import annotations

import asyncio

from fake_cluster import Client, Cluster

from comitia.service.batching.coalescing import Coalescing
from comitia.service.batching.proposal_rule import ProposalRule


class InPairs(ProposalRule):
    patient = True

    def wait_s(self, held: int, undecided: bool, now_s: float) -> float:
        return 0.001 if held < 2 and self.patient else 0.0


def test_the_leader_proposes_a_held_batch_when_another_comes_or_its_time_is_over() -> None:
    async def main() -> None:
        rule = InPairs()
        cluster = Cluster(coalescing=Coalescing(enabled=False), pacing=rule)
        leader = cluster.hosts[1]

        def write(member: int) -> None:
            Client(cluster.hosts[member]).write("INCR n")
            cluster.run(3)

        write(2)
        assert not cluster.log and leader.service.intake.for_others
        write(1)
        assert len(cluster.log) == 2 and not leader.service.intake.for_others
        write(2)
        assert len(cluster.log) == 2
        rule.patient = False
        while not leader.woken:  # by its timer
            await asyncio.sleep(0.001)
        leader.turn()
        assert len(cluster.log) == 3

    asyncio.run(asyncio.wait_for(main(), 60))
