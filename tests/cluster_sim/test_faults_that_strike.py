"""Faults strike within a scenario, however short it is, and a test without any does not pass."""

import asyncio
import time
from dataclasses import replace

import pytest
from click.testing import CliRunner

from comitia.cli import main
from comitia.cluster_sim.application_faults import APPLICATION_FAULTS
from comitia.cluster_sim.triggers import GRACE_S

pytestmark = pytest.mark.heavy
Failed = pytest.fail.Exception


def test_a_crash_finds_the_gap_between_two_requests_of_a_short_program(simulated) -> None:
    booked = []

    async def book(reader, writer) -> None:
        async for line in reader:
            booked.append(int(line))
            writer.write(b"done\n")

    async def transfer() -> None:
        reader, writer = await asyncio.open_connection("clients", 7)
        for amount in (b"-5\n", b"5\n"):
            writer.write(amount)
            await reader.readline()

    async def scenario(cluster) -> None:
        await asyncio.start_server(book, port=7)
        await cluster.start_application(transfer).result()
        assert sum(booked) == 0, "the accounts do not balance"

    with pytest.raises(Failed, match=r"(?s)crash of app1.*as it sends.*do not balance"):
        simulated(scenario, nodes=0, app_faults="crash")


@pytest.mark.parametrize("kind", APPLICATION_FAULTS)
def test_each_fault_strikes_a_program_that_sends_nothing(simulated, kind, capsys) -> None:
    def scenario(cluster):
        return cluster.start_application(asyncio.sleep, 0.001).result()

    struck = simulated(scenario, nodes=0, seeds=1, app_faults=kind)
    assert [*struck] == [f"app-{kind}"]
    assert capsys.readouterr().out == f"faults struck: app-{kind} {struck[f'app-{kind}']}\n"


def test_faults_stop_soon_after_seconds(simulated, capsys) -> None:
    starts = []

    async def tick() -> None:
        starts.append(time.time())
        for _ in range(1000):
            await asyncio.sleep(0.1)

    async def scenario(cluster) -> None:
        await cluster.start_application(tick).result()
        assert starts[-1] - starts[0] <= 4 + GRACE_S + 1.5 * 4

    assert simulated(scenario, nodes=0, seeds=2, seconds=4, app_faults="crash")["app-crash"] >= 2
    assert "outlasts seconds=4" in capsys.readouterr().out


def test_a_fault_of_a_member_strikes_a_short_scenario(simulated) -> None:
    async def scenario(cluster) -> None:
        for _ in range(10):
            await asyncio.sleep(0.0001)
            assert cluster.hosts(), "the member is down"

    with pytest.raises(Failed, match=r"(?s)crash of n1.*the member is down"):
        simulated(scenario, nodes=1, seeds=1, faults="crash")


def test_a_partition_of_a_single_member_is_no_fault(simulated) -> None:
    with pytest.raises(Failed, match="no fault has struck"):
        simulated(lambda cluster: asyncio.sleep(1), nodes=1, seeds=1, seconds=1, faults="partition")


def test_the_replay_of_one_seed_needs_no_fault(simulated) -> None:
    replay = replace(simulated, seeds=range(3, 4), is_replay=True)
    assert replay(lambda cluster: asyncio.sleep(0), nodes=0, app_faults="all") == {}


def test_a_scenario_may_rely_on_its_faults_but_gets_a_warning(simulated) -> None:
    starts = []

    async def main() -> None:
        starts.append(time.time())
        await asyncio.sleep(13)

    async def scenario(cluster) -> None:
        await cluster.start_application(main).result()
        assert len(starts) > 1, "it has never crashed"

    with pytest.warns(UserWarning, match=r"(?s)seed 0 passes only with its faults.*never crashed"):
        simulated(scenario, nodes=0, seeds=1, app_faults="crash")


def test_a_failure_that_needs_no_fault_is_shown_without_any(simulated) -> None:
    async def scenario(cluster) -> None:
        await cluster.start_application(asyncio.sleep, 0.001).result()
        raise AssertionError("always")

    with pytest.raises(Failed, match=r"(?s)faults:  none.*always"):
        simulated(scenario, nodes=0, seeds=1, app_faults="pause")


def test_all_faults_leave_the_clock_by_which_a_test_compares_programs(simulated) -> None:
    def scenario(cluster):
        return cluster.start_application(asyncio.sleep, 13).result()

    others = "-pause,-isolation,-crash,-power-loss"
    assert [*simulated(scenario, nodes=0, seeds=1, app_faults=f"all,{others}")] == ["app-reset"]


@pytest.mark.parametrize("options", [{"faults": "crash"}, {"service": "redis"}])
def test_faults_and_workloads_need_a_member(simulated, options) -> None:
    with pytest.raises(ValueError, match="nodes=0"):
        simulated(lambda cluster: asyncio.sleep(0), nodes=0, **options)


@pytest.mark.slow
def test_the_command_counts_the_faults_and_fails_without_any() -> None:
    def sim(words: str):
        common = "sim raft --cluster --service locks --nodes 1 --seconds 1"
        result = CliRunner().invoke(main, f"{common} {words}".split())
        return result.exit_code, result.output

    code, output = sim("--faults pause --seed 0")
    assert code == 0 and "faults struck: pause 1\n" in output
    code, output = sim("--faults lost-disk --seeds 1 --jobs 1")
    assert code == 1 and "no fault has struck" in output
