"""Zones, priorities, demotion and the option `system`, on real processes."""

import json
import shutil

import pytest
import redis
from processes import comitia, status_shows, wait
from replicated_logs import on_a_cluster_of_every_log

pytestmark = pytest.mark.slow
WEIGHTS = "system=weighted(3, n1=2, n2=1, n3=1, n4=1)"


def member(node, name):
    rows = json.loads(comitia("members", "list", "-o", "json", *node))
    return next(row for row in rows if row["node"] == name)


@pytest.mark.variants_in_ci("raft")
@pytest.mark.usefixtures("steady")
@on_a_cluster_of_every_log
def test_an_operator_prefers_a_leader_and_then_demotes_it(cluster, protocol):
    leader = cluster.leader()
    preferred, node = leader % 3 + 1, ("--node", cluster.http(leader))
    name = f"n{preferred}"
    changed = comitia("members", "set", name, "--zone", "b", "--priority", "5", *node)
    assert f"{name}: zone b, priority 5" in changed
    comitia("members", "set", f"n{leader}", "--priority", "0", *node)
    wait(lambda: cluster.leader() == preferred, "the preferred leader")
    assert "has priority 0" in comitia("leader", "transfer", f"n{leader}", *node, code=1)
    if protocol == "viewstamped":
        assert "has no learners" in comitia("members", "demote", name, "--yes", *node, code=1)
        return
    assert f"{name} is a learner" in comitia("members", "demote", name, "--yes", *node)
    (last,) = {1, 2, 3} - {leader, preferred}
    wait(lambda: cluster.leader() == last, "the only voter with a priority to lead")
    assert member(node, name).items() >= {"role": "learner", "zone": "b", "priority": 5}.items()


@pytest.mark.usefixtures("steady")
@pytest.mark.cluster(zone="a")
def test_a_member_keeps_its_zone_when_its_disk_is_replaced(cluster):
    node = "--node", cluster.http(1)
    comitia("members", "set", "n3", "--zone", "c", "--priority", "0", *node)
    cluster.kill(3)
    shutil.rmtree(cluster.data / "n3")
    cluster.start(3)
    wait(lambda: (status := cluster.status(3)) and status.outside, "the empty node")
    wait(lambda: cluster.leader() in (1, 2), "a leader among the others")
    comitia("members", "replace", "n3", "--yes", *node)
    assert member(node, "n3001000").items() >= {"zone": "c", "priority": 0}.items()
    assert member(node, "n1")["zone"] == "a"


@pytest.mark.usefixtures("patience", "steady")
@pytest.mark.campaign
def test_a_restore_names_the_quorum_system_and_the_zones_that_it_drops(cluster, tmp_path):
    node, file = ("--node", cluster.http(1)), str(tmp_path / "backup")
    status_shows("HEALTHY", *node)
    comitia("members", "set", "n3", "--zone", "c", *node)
    comitia("quorums", "set", "n1*n2", "--yes", *node)
    comitia("backup", file, *node)
    shown = comitia("restore", file, "--dry-run")
    assert "a new cluster uses majorities; this one had n1*n2" in shown
    assert "n3: zone c, priority 1" in shown


@pytest.mark.parametrize(
    "protocol",
    [
        pytest.param(name, marks=pytest.mark.cluster(protocol=name, nodes=4, options=WEIGHTS))
        for name in ("abd", "caspaxos")
    ],
)
@pytest.mark.usefixtures("patience")
def test_two_of_four_registers_serve_if_they_have_the_weight(cluster, protocol):
    with redis.Redis("127.0.0.1", cluster.ports[1].redis) as client:
        assert client.set("x", 1)
        cluster.kill(3)
        cluster.kill(4)
        assert client.get("x") == b"1" and client.set("x", 2)
    status_shows("DEGRADED", "--node", cluster.http(1), code=1)
