"""A protocol that declares itself Byzantine gets twins in the simulator and in models."""

from dataclasses import replace
from functools import partial

import pytest
from signed_echo import PROTOCOL, SMALL_QUORUM, VOTERS, Echo, Order, echo_model

from comitia.check import World, WrongModel, breadth_first
from comitia.check.default_model import default_model, missing_lies
from comitia.check.ladder import bounded
from comitia.check.nodes.output_recorder import OutputRecorder
from comitia.kernel import ByzantineFaults, Invariant, Model, Node, View, with_twins
from comitia.kernel.error_origin import Interruption
from comitia.kernel.node import LawBroken
from comitia.kernel.twins import Twins
from comitia.sim.replay import shrink
from comitia.sim.replay.failure_report import explain
from comitia.sim.replay.replayer import Replay
from comitia.sim.run import Settings, build, simulate

SHORT = Settings(faults=("reorder",), liars=1, steps=120, liveness=False)


def failures(protocol, settings=SHORT, seeds=12):
    return filter(None, (simulate(protocol, seed, settings).failure for seed in range(seeds)))


def recorder(*chosen):
    out = OutputRecorder(1, frozenset(), 0, 0)
    out.chosen = chosen
    return out


class Silent(Node):
    pass


WITH_OWN_ATTACK = replace(
    PROTOCOL,
    byzantine=ByzantineFaults(
        make=lambda id, voters, liars, seed, attacks: Silent(id),
        attacks={"silence": "says nothing"},
        twins=True,
    ),
)


def test_three_f_plus_one_is_the_default():
    assert [ByzantineFaults().max_faulty(n) for n in (3, 4, 6, 7)] == [0, 1, 1, 2]


@pytest.mark.heavy
@pytest.mark.parametrize("round_of", [None, PROTOCOL.byzantine.round_of])
def test_simulated_twins_break_a_small_quorum_and_not_a_correct_one(round_of):
    faults = ByzantineFaults(round_of=round_of)
    assert (
        next(failures(replace(SMALL_QUORUM, byzantine=faults), seeds=60)).invariant == "Agreement"
    )
    crashes = replace(SHORT, faults=("reorder", "crash"))
    assert not list(failures(replace(PROTOCOL, byzantine=faults), crashes))
    assert not list(failures(SMALL_QUORUM, replace(SHORT, liars=0), seeds=4))


@pytest.mark.slow
def test_two_liars_of_four_fork_a_correct_protocol_and_the_shrunk_run_forges_no_vote():
    settings = replace(SHORT, liars=2)
    failure = next(failures(PROTOCOL, settings, seeds=100))
    assert failure.invariant == "Agreement"
    events = explain(PROTOCOL, failure, settings).events
    received = [event for event in events if event.kind == "recv"]
    assert all(events[event.cause].cause is not None for event in received)  # a step has sent it
    assert {it.what["twin"] for it in received if "twin" in it.what} == {"first", "second"}


@pytest.mark.heavy
def test_twins_in_a_model_break_a_small_quorum_and_not_a_correct_one():
    assert breadth_first(World(with_twins(echo_model(3), 1, value=b"b"))).outcome == "holds"
    assert breadth_first(World(with_twins(echo_model(2), 1, value=b"b"))).property == "Agreement"


def test_twins_without_timers_cause_no_note_about_timers():
    world = World(with_twins(echo_model(), 1))
    world.initial()
    assert world.cautions() == []


@pytest.mark.heavy
def test_the_default_model_has_twins():
    faults = ByzantineFaults(twin_options={"value": b"b"})
    protocol = replace(PROTOCOL, make=partial(Echo, quorum=2, value=b"a"), byzantine=faults)
    model = default_model(protocol, crashes=0, writes=0)
    assert (model.liars, missing_lies(protocol, model, {})) == ({1}, "")
    assert breadth_first(World(model)).property == "Agreement"
    with pytest.raises(WrongModel, match="no liars but twins"):
        default_model(protocol, twins=0)


class Counter(Node):
    stable = ("count",)
    count: int = 0

    def on_start(self, out):
        out.set_timer("tick", (1, 1))

    def on_timer(self, timer, out):
        self.count += 1
        out.deliver(self.count, b"%d" % self.id)
        self.on_start(out)


def test_within_bounds_each_twin_and_no_property_sees_them():
    class SeesOnlyN2(Invariant):
        def on_step(self, node, nodes):
            return set(nodes) == {node.id} == {2}

    model = Model(
        {id: partial(Counter, id) for id in (1, 2)},
        within=lambda node: node.count <= 2,
        invariants=(SeesOnlyN2,),
        sometimes={"only n2": lambda up: set(up) == {2}},
        ends=lambda up: set(up) == {2},
    )
    report = breadth_first(World(with_twins(model, 1)))
    assert (report.outcome, report.states) == ("holds", 3**3)
    with pytest.raises(ValueError, match="n9, who is not in the model"):
        with_twins(model, 9)


def test_the_ladder_bounds_both_twins():
    def view(node):
        return View("replica", node.count, None, 0, 0, VOTERS)

    model = bounded(replace(PROTOCOL, make=lambda id, voters: Counter(id), view=view), epochs=1)
    twins = model.nodes[1]()
    for expected in (True, False):
        twins.on_timer("second tick", recorder())
        assert model.within(twins) is expected


def test_each_twin_keeps_its_own_stable_state_in_a_crash_and_loses_the_rest():
    twins, out = Twins(Echo(1, VOTERS, value=b"a"), Echo(1, VOTERS, value=b"b")), recorder()
    twins.on_start(out)
    assert {sent.message for _, sent in out.sent} == {Order(1, b"a"), Order(1, b"b")}
    assert twins.twin("first").votes and twins.twin("second").votes

    restarted, out = Twins(Echo(1, VOTERS, value=b"a"), Echo(1, VOTERS, value=b"b")), recorder()
    for name in twins.stable:
        setattr(restarted, name, getattr(twins, name))
    restarted.on_start(out)
    both = restarted.twin("first"), restarted.twin("second")
    assert [(twin.voted[1], len(twin.votes)) for twin in both] == [(b"a", 0), (b"b", 0)]
    assert not out.sent


def test_a_twin_may_have_slots_and_attributes_that_refer_to_it():
    class Doubler(Node):
        __slots__ = ("number",)

        def __init__(self, id):
            super().__init__(id)
            self.number, self.doubled = 1, lambda: 2 * self.number

        def on_timer(self, timer, out):
            self.number = self.doubled()

    twins = Twins(Doubler(1), Doubler(1))
    earlier = twins.clone()
    for timer in ("first x", "second x", "first x"):
        twins.on_timer(timer, recorder())
    earlier.on_timer("first x", recorder())
    assert (twins.first["number"], twins.second["number"], earlier.number) == (4, 2, 2)


def test_a_twin_ignores_an_input_on_which_it_fails_but_must_obey_the_laws():
    class Fails(Counter):
        def on_message(self, src, message, out):
            self.count += 1
            out.send(src, message)
            raise KeyError(message.slot)

        def on_timer(self, timer, out):
            out.set_timer(timer, (2, 1))

    twins, out = Twins(Fails(1), Fails(1)), recorder(1)
    twins.on_message(2, Order(7, b""), out)
    assert (twins.twin("second").count, out.sent) == (0, [])
    assert twins.last_error == "second: KeyError: 7"
    with pytest.raises(LawBroken, match="set_timer takes"):
        twins.on_timer("first tick", recorder())


@pytest.mark.parametrize(
    ("attacks", "kinds"),
    [
        ((), {Twins, Silent}),
        (("twins", "silence"), {Twins, Silent}),
        (("twins",), {Twins}),
        (("silence",), {Silent}),
    ],
)
def test_own_attacks_stand_beside_twins(attacks, kinds):
    runs = [build(WITH_OWN_ATTACK, seed, replace(SHORT, attacks=attacks)) for seed in range(8)]
    assert {type(run.make_node(min(run.byzantine_ids), {})) for run in runs} == kinds


def test_a_search_with_twins_alone_does_not_vouch_for_own_attacks():
    model = default_model(WITH_OWN_ATTACK)
    assert "only twins" in missing_lies(WITH_OWN_ATTACK, model, {})
    assert missing_lies(WITH_OWN_ATTACK, model, {"twins": 1}) == ""
    assert type(default_model(WITH_OWN_ATTACK, twins=0).nodes[1]()) is Silent


def test_only_the_nodes_that_may_lie_do():
    protocol = replace(PROTOCOL, byzantine=ByzantineFaults(may_lie=lambda id: id in (2, 4)))
    assert {min(build(protocol, seed, SHORT).byzantine_ids) for seed in range(8)} == {2, 4}
    assert default_model(protocol).liars == {2}
    with pytest.raises(WrongModel, match="only 2 of the 4 nodes may lie"):
        default_model(protocol, liars=3)


def test_contradictory_declarations_are_refused():
    with pytest.raises(ValueError, match="no `make`"):
        ByzantineFaults(attacks={"silence": "says nothing"})
    with pytest.raises(ValueError, match="no other attack may be called 'twins'"):
        ByzantineFaults(make=Silent, attacks={"twins": "mine"}, twins=True)


class Picky(Counter):
    def __init__(self, id, fails_in="", error=KeyError):
        super().__init__(id)
        self.fails_in, self.error = fails_in, error

    def on_start(self, out):
        if self.fails_in == "on_start":
            raise self.error
        super().on_start(out)

    def on_timer(self, timer, out):
        if self.fails_in == "on_timer":
            raise self.error


def test_a_twin_ignores_no_error_of_its_first_start_and_no_interruption():
    with pytest.raises(KeyError):
        Twins(Picky(1), Picky(1, "on_start")).on_start(recorder())
    with pytest.raises(Interruption):
        Twins(Picky(1, "on_timer", Interruption), Picky(1)).on_timer("first tick", recorder())


def test_both_tools_say_that_twins_have_ignored_inputs():
    faults = ByzantineFaults(twin_options={"fails_in": "on_timer"})
    protocol = replace(PROTOCOL, make=lambda id, _, **rest: Picky(id, **rest), byzantine=faults)
    simulated = simulate(protocol, 1, replace(SHORT, faults=()))
    checked = breadth_first(World(default_model(protocol, crashes=0, writes=0)))
    for evidence in (simulated.evidence, checked.evidence):
        assert "twins ignored the inputs on which they raised: KeyError" in evidence.lines()


@pytest.mark.heavy
def test_shrinking_a_run_with_twins_replays_a_bounded_number_of_inputs(monkeypatch):
    lengths, play = [], Replay.play
    monkeypatch.setattr(shrink, "MAX_INPUTS_WITH_TWINS", 200)
    monkeypatch.setattr(Replay, "play", lambda it, run: lengths.append(len(run)) or play(it, run))
    failure = next(failures(SMALL_QUORUM, seeds=60))
    assert explain(SMALL_QUORUM, failure, SHORT).failure.invariant == "Agreement"
    assert 200 < sum(lengths) <= 200 + 6 * max(lengths)  # the last replays shorten the pauses
