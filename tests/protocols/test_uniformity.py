"""Every option of a protocol that can serve clients declares how members may differ in it."""

import importlib
import inspect
from dataclasses import replace

import pytest

from comitia import protocols
from comitia.kernel import Protocol
from comitia.kernel.stable_state import StableCodec
from comitia.kernel.uniformity import Free
from comitia.sim.run import Settings, build, simulate

VOTERS = (1, 2, 3, 4)
SERVABLE = ("abd", "caspaxos", "multipaxos", "pbft", "raft", "viewstamped", "zab")
FROM_THE_PROGRAM = {"keys", "permits", "transition"}
NOT_DRAWN = {"bandwidth_mbit"}
"""This simulator has no bandwidth, and a further draw would change the run of every seed."""


@pytest.fixture(params=SERVABLE)
def protocol(request) -> Protocol:
    return protocols.load(request.param)


def options_of(protocol: Protocol) -> set[str]:
    names = set(inspect.signature(protocol.make).parameters) - {"id", "voters"}
    if "options" in names:
        package = importlib.import_module(f"comitia.protocols.{protocol.name}")
        return names - {"options"} | set(package.Options.__struct_fields__)
    return names


def test_every_option_is_declared(protocol):
    assert set(protocol.uniformity) == options_of(protocol)


def test_every_option_of_an_operator_has_a_value_that_a_new_member_shares(protocol):
    values = protocol.option_values(protocol.make(1, VOTERS))
    assert set(values) == options_of(protocol) - FROM_THE_PROGRAM
    assert values == protocol.option_values(protocol.make(6, (2, 3, 4, 5)))


def test_options_listed_as_alike_must_be_equal():
    raft = replace(protocols.load("raft"), uniform_options=("pre_vote",), uniformity={})
    assert raft.equal_options == ("pre_vote",)
    assert raft.option_values(raft.make(1, VOTERS)) == {"pre_vote": "true"}


def test_the_stored_window_of_multipaxos_is_the_one_in_force():
    paxos = protocols.load("multipaxos")
    first, restarted = paxos.make(1, VOTERS, window=8), paxos.make(1, VOTERS, window=9)
    codec = StableCodec(type(first))
    codec.restore(restarted, codec.values(first))
    assert paxos.option_values(restarted)["window"] == "8"


def test_simulated_members_differ_in_exactly_the_free_options(protocol):
    differing = set()
    for seed in range(60):
        sim = build(protocol, seed, Settings(liars=0))
        first, *others = (protocol.option_values(sim.make_node(id, {})) for id in sim.hosts)
        differing |= {name for other in others for name in first if other[name] != first[name]}
    free = {name for name, rule in protocol.uniformity.items() if isinstance(rule, Free)}
    assert differing == free - FROM_THE_PROGRAM - NOT_DRAWN - set(protocol.server_options)


@pytest.mark.slow
def test_pbft_replicas_may_assume_different_bandwidths():
    pbft = protocols.load("pbft")
    mixed = replace(pbft, mixed={**pbft.mixed, "bandwidth_mbit": (1, 1000)})
    assert [simulate(mixed, seed).failure for seed in range(6)] == [None] * 6


def test_a_given_option_overrules_the_drawn_ones_that_contradict_it():
    raft, settings = protocols.load("raft"), Settings(options={"election_timeout_ms": 50})
    for seed in range(20):
        assert build(raft, seed, settings).make_node(1, {}).options.election_timeout_ms == 50
