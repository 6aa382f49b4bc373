"""The simulator counts the faults that strike, and injects only those that a protocol takes."""

from dataclasses import replace

import pytest
from click.testing import CliRunner
from primary import DURABLE, FORGETFUL, Durable

from comitia import protocols
from comitia.cli.commands.test.sim import command
from comitia.kernel import Reconfigure
from comitia.sim.faults.kinds import ALL, MEMBERSHIP_FAULTS, parse_faults
from comitia.sim.replay.failure_report import explain
from comitia.sim.run import Settings, applicable_faults, build, simulate
from comitia.sim.seed_summary import NO_FAULT_STRUCK, Tally
from comitia.testing import Simulate


@pytest.mark.campaign
def test_every_kind_of_fault_is_counted():
    settings, tally = Settings(faults=parse_faults("all,sites"), liveness=False), Tally()
    raft, uncounted = protocols.load("raft"), {*settings.faults} - {"minority"}
    for seed in range(200):
        tally.add(simulate(raft, seed, settings))
        if tally.struck.keys() >= uncounted:
            break
    assert tally.struck.keys() == uncounted


def test_a_run_without_faults_counts_none():
    assert simulate(DURABLE, 0, Settings(faults=(), steps=100)).struck == {}


def test_a_test_fails_if_none_of_its_faults_strikes():
    settings = Settings(faults=("torn", "membership"), steps=20)  # only a crash tears a write
    with pytest.raises(pytest.fail.Exception, match=NO_FAULT_STRUCK) as failure:
        Simulate(settings, seeds=2)(DURABLE)
    assert "never struck: torn\nnot for primary: membership" in str(failure.value)
    assert Simulate(settings, seed=1)(DURABLE).seeds == 1


@pytest.mark.slow
def test_the_command_fails_if_none_of_its_faults_strikes():
    words = "raft --seeds 2 --steps 20 --jobs 1 --faults torn"
    result = CliRunner().invoke(command, words.split())
    assert (result.exit_code, NO_FAULT_STRUCK in result.output) == (1, True), result.output


@pytest.mark.heavy
def test_the_command_prints_the_faults_that_struck():
    result = CliRunner().invoke(command, ["raft", "--seed", "0", "--steps", "200"])
    assert (result.exit_code, "faults struck: " in result.output) == (0, True), result.output


@pytest.mark.parametrize("name", ["raft", "zab", "multipaxos", "viewstamped", "pbft"])
def test_our_logs_get_changes_of_members(name):
    assert "membership" in applicable_faults(protocols.load(name), Settings())


class Refusing(Durable):
    def on_request(self, request, out):
        if isinstance(request, Reconfigure):
            out.refuse(request, "the members are fixed")
        else:
            super().on_request(request, out)


class Unfinished(Durable):
    def on_request(self, request, out):
        if isinstance(request, Reconfigure):
            raise NotImplementedError
        super().on_request(request, out)


@pytest.mark.parametrize("make", [Durable, Refusing, Unfinished])
def test_a_protocol_with_fixed_members_gets_no_spare_nodes(make):
    protocol = replace(DURABLE, make=make)
    assert {*ALL} - {*applicable_faults(protocol, Settings())} == {*MEMBERSHIP_FAULTS}
    assert not any(build(protocol, seed, Settings()).plan.spares for seed in range(10))


def test_a_counterexample_names_the_voters_and_the_spare_nodes():
    settings = Settings(faults=("crash",), nodes=3)
    failure = next(filter(None, (simulate(FORGETFUL, s, settings).failure for s in range(20))))
    report = explain(FORGETFUL, failure, settings)
    assert "started: n1 (voters: n1 n2 n3)" in str(report)
    assert "(voters: ; spare, to be added: n1)" in str(replace(report, voters=0))
