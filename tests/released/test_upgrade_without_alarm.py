"""A rolling upgrade makes no member look damaged."""

import itertools

import pytest
from changed_data import CASES, request_at
from releases import program_of
from timeouts import wait

from comitia.clients.admin import call
from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.system.ports import free_block


@pytest.mark.campaign
@pytest.mark.usefixtures("steady")
def test_members_agree_on_every_service_during_and_after_an_upgrade(tmp_path, monkeypatch):
    services, numbers = {case.service for case in CASES.values()}, itertools.count()
    cluster = LocalCluster(tmp_path, Ports.free(3))
    cluster.doors = {name: free_block(range(3)) for name in services - {"redis"}}
    cluster.programs = dict.fromkeys(cluster.ids, program_of("8236f36", tmp_path))

    def write_everywhere():
        for case, id in itertools.product(CASES.values(), cluster.ids):
            request_at(cluster, case, [id], "put", b"k%d" % next(numbers), b"7")

    def agree(members):
        log = "".join(cluster.log(id).read_text() for id in cluster.ids)
        assert "members differ" not in log and "data damaged" not in log
        lines = [line for line in log.splitlines() if "members agree" in line and members in line]
        return {name for name in services if any(name in line for line in lines)}

    def restart(id):
        cluster.processes[id].terminate()
        cluster.processes[id].wait(60)
        cluster.start(id)
        list(cluster.wait_until_served())
        write_everywhere()

    try:
        cluster.start_all()
        list(cluster.wait_until_served())
        write_everywhere()
        monkeypatch.setenv("COMITIA_COMPARE_MS", "200")
        for id in (1, 2):
            del cluster.programs[id]
            restart(id)

        def a_new_member_leads():
            if (leader := cluster.leader()) == 3:
                call("POST", cluster.http(3), "/leader", {"to": 1})
            return leader != 3

        wait(lambda: a_new_member_leads() and agree("n1, n2"), "a comparison beside the old member")
        write_everywhere()
        del cluster.programs[3]
        restart(3)
        wait(lambda: agree("n1, n2, n3") == services, "agreement on all services")
    finally:
        cluster.stop()
