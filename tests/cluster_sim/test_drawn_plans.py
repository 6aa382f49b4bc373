"""Seeds draw thresholds and settings that take effect, and campaigns count coverage marks."""

import ast
from functools import cache
from ipaddress import ip_address
from pathlib import Path

import msgspec
import pytest

from comitia import protocols
from comitia.cli.support.cluster_simulation import print_marks
from comitia.cluster_sim import member_settings
from comitia.cluster_sim.faults import TROUBLES
from comitia.cluster_sim.marks import RARE, declared_marks
from comitia.cluster_sim.plan import ClusterSettings, draw_plan
from comitia.cluster_sim.run import run
from comitia.cluster_sim.threshold_table import UNIFORM
from comitia.cluster_sim.thresholds import Threshold, production_bindings
from comitia.kernel.uniformity import Free
from comitia.machines.etcd.machine import Etcd
from comitia.node.config import Config
from comitia.service import writes
from comitia.sim.run import Outcome
from comitia.sim.seed_summary import Tally
from comitia.system.settings import settings_of

DRAWN = {*member_settings.PER_MEMBER, *member_settings.VISIBLE, *member_settings.KEPT_LOG}


@cache
def syntax_tree(path):
    return ast.parse(Path(path).read_bytes())


def test_every_setting_in_which_members_may_differ_is_drawn():
    free = {n for n, s in settings_of(Config).items() if isinstance(s.rule, Free) and not s.local}
    assert free - DRAWN - {*member_settings.UNIFORM} == {"tls_optional"}  # it needs real sockets


@pytest.mark.parametrize("name", ["raft", "multipaxos", "viewstamped", "zab"])
def test_every_option_in_which_members_may_differ_is_drawn(name):
    rules = protocols.load(name).uniformity
    free = {option for option, rule in rules.items() if isinstance(rule, Free)}
    missing = {option for option in free if f"options.{option}" not in DRAWN}
    assert missing <= {"reads", "check_quorum"}  # a setting, and one that lease reads need


def test_no_threshold_changes_a_reply_that_the_c_extension_may_give(monkeypatch):
    machine, encode = Etcd(), msgspec.msgpack.encode
    machine.apply([[b"PUT", b"", encode({"key": b"k", "value": bytes(2000)})]])
    reads = [[b"RANGE", b"", encode({"key": b"k"})]]
    expected = machine.read(reads)
    assert bytes(2000) in expected[0][1]
    monkeypatch.setattr("comitia.machines.etcd.machine.USED", False)
    for name, values in UNIFORM.items():
        if name.startswith("machines.etcd."):
            monkeypatch.setattr(f"comitia.{name.replace(':', '.')}", min(values))
    assert machine.read(reads) == expected


def test_some_seeds_keep_all_defaults():
    plans = [draw_plan(seed, ClusterSettings()) for seed in range(30)]
    assert {bool(plan.thresholds or plan.drawn_settings) for plan in plans} == {False, True}


@pytest.mark.slow
def test_each_threshold_is_defined_where_the_table_says_and_some_code_reads_it():
    @cache
    def names(path):
        nodes = ast.walk(syntax_tree(path))
        return {(node.id, type(node.ctx)) for node in nodes if isinstance(node, ast.Name)}

    def uses(variables, constant, context):
        return (constant, context) in names(variables["__file__"])

    for name, places in production_bindings().items():
        assert uses(*places[0][:2], ast.Store), f"{name} is only a copy"
        assert any(uses(*place[:2], ast.Load) for place in places), f"nothing reads {name}"


@pytest.mark.slow
def test_no_threshold_is_read_on_import():
    def names_outside_functions(node):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
            node = node.args
        elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load):
            yield node.id
        for child in ast.iter_child_nodes(node):
            yield from names_outside_functions(child)

    assert [
        (variables["__name__"], constant)
        for places in production_bindings().values()
        for variables, constant, _ in places
        if constant in names_outside_functions(syntax_tree(variables["__file__"]))
    ] == []


@pytest.mark.heavy
def test_each_member_has_its_own_thresholds_and_settings_and_no_real_address():
    async def imported_constant():
        return writes.MAX_BATCH

    async def scenario(cluster):
        machines = [*map(cluster.machine, cluster.ids)]
        assert [await each.run(imported_constant()) for each in machines] == [64, default, 99]
        assert [host.node.options.max_inflight for host in cluster.hosts().values()] == [1, 2, 1]
        assert all(ip_address(host).is_multicast for host in cluster.world.machines)

    default = writes.MAX_BATCH
    plan = draw_plan(0, ClusterSettings(faults=(), nodes=3))._replace(
        service=None,
        thresholds=(Threshold("service.batching.pending:MAX_BATCH", (64, None, 99)),),
        drawn_settings=(Threshold("options.max_inflight", (1, 2)),),
    )
    assert run(protocols.load("raft"), plan, scenario).violation is None


@pytest.mark.heavy
def test_a_campaign_counts_marks_and_names_the_required_ones_that_it_has_missed(capsys):
    assert {*declared_marks(), *declared_marks(operators=True)} >= RARE
    first, *others = (name for name in declared_marks() if name not in RARE)
    tally = Tally()
    tally.add(Outcome(0, 0, 0, 0, 0, None, marks=tuple(others)))
    assert print_marks(tally, None) and not print_marks(tally, "common")
    assert f"no seed reached {first}\n" in capsys.readouterr().out
    tally.add(Outcome(1, 0, 0, 0, 0, None, marks=(first, others[0])))
    assert print_marks(tally, "common") and print_marks(tally, "all") == (not RARE)
    assert f" 2 {others[0]}" in capsys.readouterr().out


def test_some_ordinary_seeds_have_operators_unless_the_user_has_chosen_otherwise():
    def operated(**settings):
        return {bool(draw_plan(seed, ClusterSettings(**settings)).rounds) for seed in range(8)}

    assert operated() == {False, True}
    assert operated(operators=True, nodes=1) == {True}
    assert operated(service="redis") == operated(faults=("crash",)) == operated(nodes=3) == {False}


def test_a_shared_trouble_leaves_the_other_faults_of_its_seed_alone(monkeypatch):
    monkeypatch.setattr("comitia.cluster_sim.plan.OPERATED_SHARE", 0)
    monkeypatch.setattr("comitia.cluster_sim.plan.MEASURED_SHARE", 0)
    plans = [draw_plan(seed, ClusterSettings()) for seed in range(30)]
    monkeypatch.setattr("comitia.cluster_sim.plan.TROUBLED_SHARE", 1)
    for seed, plan in enumerate(plans):
        *others, trouble = draw_plan(seed, ClusterSettings()).faults
        assert trouble.kind in TROUBLES
        assert others == [each for each in plan.faults if each.kind not in TROUBLES]
