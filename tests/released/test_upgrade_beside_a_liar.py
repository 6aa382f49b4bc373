"""A PBFT cluster is upgraded from 1.0.0 while one replica sends the largest lies that fit."""

import asyncio
import signal

import pytest
from releases import program_of

from comitia.torture.byzantine.checks import check_progress
from comitia.torture.byzantine.runner import ByzantineTorture
from comitia.torture.runner import TorturePlan

LIAR, CORRECT = 1, (2, 3, 4)


class RollingUpgrade(ByzantineTorture):
    """The liar may stop the replicas of 1.0.0, but none that has been upgraded."""

    def __init__(self, plan, released):
        super().__init__(plan)
        self._cluster.programs = dict.fromkeys(CORRECT, released)

    async def _inject_faults(self, seconds):
        cluster, faults = self._cluster, self._faults
        assert faults.faulty == [LIAR]
        cluster.settings["byzantine"] = f"n{LIAR}=oversize"
        for id in cluster.ids:
            await faults.stop_node(id, signal.SIGTERM)
            cluster.programs.pop(id, None)
            await faults.start_node(id)
            while await asyncio.to_thread(cluster.status, id) is None:
                assert cluster.processes[id].poll() is None, cluster.tail(id)
                await asyncio.sleep(0.2)
            await asyncio.sleep(seconds / len(cluster.ids))
        await check_progress(self._client_settings, self._results, self._timeout_s)
        for id in cluster.ids:
            assert cluster.processes[id].poll() is None, cluster.tail(id)


@pytest.mark.campaign
@pytest.mark.timeout(900)
@pytest.mark.parametrize("authenticator", ["signatures", "macs"])
def test_upgraded_replicas_serve_beside_the_attack_on_sizes(tmp_path, authenticator):
    plan = TorturePlan(
        protocol="pbft",
        nodes=4,
        seconds=20,
        seed=1,
        faults=(),
        data=tmp_path / "data",
        options=f"authenticator={authenticator},view_change_timeout_ms=3000",  # for a busy machine
        slack=3,
    )
    report = asyncio.run(RollingUpgrade(plan, program_of("8a83e0d", tmp_path)).run(print))
    assert not report.wrong and report.answered
