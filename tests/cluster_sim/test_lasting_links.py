"""Whole servers on links that stay cut or long."""

from itertools import permutations

import pytest
from replicated_logs import every_log

from comitia import protocols
from comitia.cluster_sim import lasting_links
from comitia.cluster_sim.plan import ClusterSettings, draw_plan
from comitia.cluster_sim.run import run
from comitia.protocols.multipaxos import MultiPaxos
from comitia.sim.mutants import edited

pytestmark = pytest.mark.slow


def violation(protocol, fault):
    plan = draw_plan(0, ClusterSettings(faults=(fault,), service="redis", nodes=3, seconds=1))
    assert [each.kind for each in plan.faults] == [fault]
    result = run(protocol, plan._replace(thresholds=(), drawn_settings=(), service=None))
    return result.violation and str(result.violation)


@every_log
@pytest.mark.variants_in_ci("multipaxos")
@pytest.mark.parametrize("fault", ["lasting-cut", "distance"])
def test_a_leader_stays_and_hands_over(protocol, fault):
    assert violation(protocols.load(protocol), fault) is None


def test_a_transfer_that_merely_fails_is_noticed():
    mutant = edited(
        "heartbeats end the target's phase 1", MultiPaxos.follow, "self.given_up:", "None:"
    )
    assert "was to hand over" in violation(
        mutant.apply_to(protocols.load("multipaxos")), "distance"
    )


def test_a_log_that_a_cut_stops_is_noticed(monkeypatch):
    monkeypatch.setattr(lasting_links, "draw_cut", lambda rng, ids, quorum: permutations(ids, 2))
    monkeypatch.setattr(lasting_links, "SETTLE_S", 1)
    assert "no leader stays and commits although" in violation(
        protocols.load("raft"), "lasting-cut"
    )
