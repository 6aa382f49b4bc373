"""A slow or hung store of Redis keys delays no other service for long; in virtual time."""

import asyncio
import contextlib

import pytest
from scenario_helpers import etcd_at, redis_at, retried, roles, until

from comitia.clients.errors import IndeterminateOutcome
from comitia.cluster_sim.store_database import SimulatedDatabase
from comitia.system import time

pytestmark = pytest.mark.slow
SCRIPT = b"for i = 1, 40 do redis.call('INCR', 'cold' .. i) end"


@pytest.mark.variants_in_ci(0.7, 4.0)
@pytest.mark.parametrize(
    ("read_s", "command", "stalls"),
    [
        (0.7, [b"INCR", b"cold1"], False),
        (4.0, [b"INCR", b"cold1"], True),
        (9.0, [b"INCR", b"cold1"], True),
        (0.005, [b"EVAL", SCRIPT, b"0"], False),
        (0.3, [b"EVAL", SCRIPT, b"0"], True),
    ],
)
def test_a_short_lease_and_the_leader_outlive_slow_reads_at_all_members(
    simulated, monkeypatch, read_s, command, stalls
):
    pytest.importorskip("rocksdict")

    def slow_get(database, keys, get=SimulatedDatabase.get):
        if b"cold" in keys[0]:
            time.sleep(read_s)
        return get(database, keys)

    async def scenario(cluster):
        async def write():
            with contextlib.suppress(*[IndeterminateOutcome] * stalls):
                await redis_at(cluster, leader).execute(*command)

        await retried(lambda: redis_at(cluster, 1).execute(b"SET", b"k", b"v"))
        leader, *_ = await roles(cluster)
        hosts, etcd, loop = cluster.hosts(), etcd_at(cluster, leader), asyncio.get_running_loop()
        epoch, lease = hosts[leader].view.epoch, (await etcd.call("lease/grant", TTL=2))["ID"]
        await etcd.call("kv/put", key=b"lock", value=b"1", lease=lease)
        writing, has_stalled = asyncio.create_task(write()), False
        for _ in range(40):
            began_s = loop.time()
            await etcd.call("lease/keepalive", ID=lease)
            assert loop.time() < began_s + 1.2
            has_stalled |= any(host.application.stalls.reports for host in hosts.values())
            await asyncio.sleep(0.3)
        await writing
        assert "kvs" in await etcd.call("kv/range", key=b"lock")
        assert (has_stalled, hosts[leader].view.epoch) == (stalls, epoch)
        await until(lambda: not any(host.application.unavailable for host in hosts.values()))
        for id in cluster.ids:
            assert await redis_at(cluster, id).execute(b"GET", b"cold1") == "1"

    monkeypatch.setattr(SimulatedDatabase, "get", slow_get)
    simulated(scenario, seeds=1, store="disk")
