"""The ZooKeeper and etcd front ends pass torture runs, and members with planted bugs fail."""

from __future__ import annotations

import asyncio
import json
import shutil
from pathlib import Path
from random import Random

import pytest
from click.testing import CliRunner
from processes import wait

from comitia.cli import main
from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.system.addresses import Address
from comitia.system.ports import free_block, free_ports
from comitia.torture.faults import FAULTS, FaultInjector, faketime
from comitia.torture.partition_proxy import PartitionProxy
from comitia.torture.runner import TorturePlan, TortureWorkload

DOORS = ("zookeeper", "etcd")


def come_through(door: str, fault: str, data: Path) -> None:
    words = f"torture --door {door} --faults {fault} --minutes 0.1 --seed 7 --slack 3 -o json"
    result = CliRunner().invoke(main, [*words.split(), "--data", str(data)])
    assert result.exit_code == 0, result.output
    (report,) = json.loads(result.stdout.splitlines()[-1])
    assert report["faults"] and report["answered"] and report["holders"]


@pytest.mark.slow
@pytest.mark.parametrize("door", DOORS)
def test_a_door_comes_through_a_few_faults(door: str, tmp_path: Path) -> None:
    come_through(door, "kill,pause,cut", tmp_path)


@pytest.mark.slow
def test_a_member_with_further_doors_can_be_replaced(tmp_path: Path) -> None:
    """The new member restarts within its process, and must bind all its listeners again."""
    cluster = LocalCluster(tmp_path, Ports.free(3))
    cluster.doors = {door: free_block(range(3)) for door in DOORS}
    try:
        cluster.start_all()
        list(cluster.wait_until_served())
        wait(lambda: all(cluster.status(id).applied for id in cluster.ids), "a founded cluster")
        cluster.kill(3)
        shutil.rmtree(tmp_path / "n3")
        cluster.start(3)
        asyncio.run(FaultInjector(cluster, PartitionProxy({}), Random(1), slack=2).replace(3))
        assert wait(lambda: cluster.serving(3), "the new member").node == 4
    finally:
        cluster.stop()


@pytest.mark.campaign
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("door", DOORS)
def test_a_door_comes_through_each_fault(door: str, fault: str, tmp_path: Path) -> None:
    if fault == "wrong-clock" and faketime() is None:
        pytest.skip("needs libfaketime, which is not installed")
    come_through(door, fault, tmp_path)


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("--door etcd --protocol abd", "abd has no front end for etcd"),
        ("--faults restore", "restore needs --door"),
    ],
)
def test_an_impossible_run_is_refused(words: str, said: str) -> None:
    result = CliRunner().invoke(main, ["torture", *words.split()])
    assert result.exit_code == 2
    assert said in result.output


@pytest.mark.slow
@pytest.mark.parametrize(
    ("door", "mistake", "finding"),
    [
        ("zookeeper", "sessions-end-early", "before the time of"),
        ("zookeeper", "writes-count-twice", "unknown increments"),
        ("zookeeper", "watches-are-silent", "the watch on it has not fired"),
        ("etcd", "sessions-end-early", "before the time of"),
        ("etcd", "guards-always-hold", "although its guard was false"),
        ("etcd", "watches-miss-a-key", "} instead of {"),
    ],
)
def test_the_judges_find_a_mistake(
    door: str, mistake: str, finding: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("comitia.torture.runner.MAX_VIOLATIONS", None)
    cluster = LocalCluster(tmp_path, Ports.free(1))
    cluster.doors = {door: free_ports(1)[0]}
    cluster.programs[1] = (str(Path(__file__).with_name("buggy_member.py")), mistake)
    plan = TorturePlan(
        protocol="raft", door=door, nodes=1, seconds=0, seed=1, faults=(), data=tmp_path
    )
    workload = TortureWorkload(plan, lambda: [Address("127.0.0.1", cluster.doors[door])])

    async def until_found() -> None:
        asking = [asyncio.create_task(client.run(lambda: False)) for client in workload.clients]
        async with asyncio.timeout(200):
            while not any(finding in line for line in workload.results.violations):
                for _ in range(20):
                    await asyncio.sleep(0.05)
                workload.check_histories()
        for task, client in zip(asking, workload.clients, strict=True):
            assert task.cancel() or task.exception() is None
            client.connection.disconnect()

    try:
        cluster.start_all()
        list(cluster.wait_until_served())
        asyncio.run(until_found())
    finally:
        cluster.stop()
