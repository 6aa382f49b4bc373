"""The ZooKeeper and etcd front ends pass torture runs."""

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
from comitia.system.ports import free_block
from comitia.torture.faults import FAULTS, FaultInjector, faketime
from comitia.torture.partition_proxy import PartitionProxy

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
