"""The leader hands out each node ID once."""

import asyncio

import pytest
from node_cluster import Cluster, eventually

from comitia.node.admin.admin_requests import OperationRefused
from comitia.node.admin.status import status
from comitia.protocols import load
from comitia.system.remedy import REPEAT

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("quick_disk")]


@pytest.mark.parametrize(("protocol", "learners"), [("raft", (4,)), ("viewstamped", ())])
def test_of_two_requests_for_an_id_one_is_refused(tmp_path, protocol, learners):
    async def life() -> None:
        cluster = Cluster(tmp_path, protocol=load(protocol))
        await cluster.start_all()
        await cluster.propose([b"first"])
        leader = await cluster.leader()
        planned, address = status(leader, {}).members, cluster.addresses[3]
        requests = (leader.operations.reserve_id(4, address, planned) for _ in "ab")
        first, second = await asyncio.gather(*requests, return_exceptions=True)
        assert first is bool(learners) and leader.view.learners == learners
        assert isinstance(second, OperationRefused) and second.remedies == (REPEAT,)

        await leader.operations.reconfigure(planned.voters, frozenset())
        with pytest.raises(OperationRefused, match="has been taken"):
            await leader.operations.reserve_id(4, address, planned)
        await eventually(lambda: all(status(h, {}).free == 5 for h in cluster.hosts.values()))
        await cluster.stop_all()

    asyncio.run(life())
