"""A user's log that refuses `Compact` has its write-ahead log rewritten, and loses nothing."""

import asyncio
from pathlib import Path

import pytest
from scenario_helpers import redis_at

from comitia.cli.support.object_loader import protocol_named
from comitia.cluster_sim.cluster import Hardware
from comitia.cluster_sim.plan import ClusterSettings, draw_plan
from comitia.cluster_sim.run import run

SOLUTION = Path(__file__).parents[1] / "lab" / "solutions" / "plain_raft.py"


@pytest.mark.slow
def test_a_log_that_refuses_to_compact_frees_its_disk_and_survives_a_power_failure():
    async def scenario(cluster):
        written = {}
        for round in range(4):
            client = redis_at(cluster)
            for _ in range(16 + round):
                key, value = b"k%d" % len(written), cluster.rng.randbytes(1000)
                await client.write(key, value)
                written[key] = value
                await asyncio.sleep(0.002)
            host = cluster.hosts()[1]
            assert host.snapshots.compaction.snapshot_count and not host.snapshot_slot
            await asyncio.sleep(0.004 * round)  # to vary the moment of the power failure
            for id in cluster.ids:
                cluster.lose_power(id)
            for id in cluster.ids:
                cluster.start(id)
            await cluster.wait_until_healthy()
        for id in cluster.ids:
            assert await redis_at(cluster, id).execute(b"MGET", *written) == [*written.values()]
        whole_logs = sum(range(len(written))) * 1000  # each write stores the tuple again
        assert cluster.hosts()[1].storage.wal.used_bytes < whole_logs / 4, whole_logs

    plan = draw_plan(0, ClusterSettings(faults=(), nodes=3))._replace(
        service=None,
        hardware=Hardware(segment_bytes=128 << 10, log_bytes=32 << 10),
        thresholds=(),
        drawn_settings=(),
    )
    violation = run(protocol_named(f"{SOLUTION}:PROTOCOL"), plan, scenario).violation
    assert violation is None, violation
