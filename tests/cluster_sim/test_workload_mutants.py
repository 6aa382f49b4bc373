"""The models' clients find bugs that all members share, so that no comparison of members can."""

import pytest

from comitia import protocols
from comitia.cluster_sim.plan import ClusterSettings, draw_plan, parse_faults
from comitia.cluster_sim.run import run
from comitia.engine.couchdb.trees import Trees
from comitia.frontends.couchdb.auth import Caller
from comitia.frontends.couchdb.watchers import Watchers
from comitia.frontends.etcd.watches import WatchService
from comitia.frontends.sql import rqlite_api
from comitia.frontends.zookeeper.missed_events import WatchRecovery
from comitia.machines.etcd.users import PermittedRanges
from comitia.machines.locks.state import LockTable
from comitia.machines.redis.watched_keys import WatchedKeys
from comitia.machines.zookeeper.tree import DataTree
from comitia.sim.mutants import Mutant, edited
from comitia.torture.workloads import EMBEDDED, MODELS, RANDOM, WORKLOADS

SEEDS = 30
MUTANTS = {
    "progress overtakes events":
        ("etcd", "none", WatchService, "_is_caught_up", "watch in self.current.all and", ""),
    "a reader may write":
        ("etcd", "none", PermittedRanges, "require", "kind in (access, READWRITE) and", ""),
    "a failed multi fires watches":
        ("zookeeper", "none", DataTree, "roll_back", "del self.changes[mark:]", ""),
    "a reconnection loses changes of children":
        ("zookeeper", "none", WatchRecovery, "_of_existing", "(PZXID,", "(CZXID,"),
    "WATCH misses changes":
        ("redis", "none", WatchedKeys, "unwatch", "return clean", "return True"),
    "the last waiter gets the lock":
        ("locks", "none", LockTable, "_grant_waiting", "iter(", "reversed("),
    "the newest revision wins":
        ("couchdb", "none", Trees, "_write_revision", "items() if entry", "items() if False"),
    "a feed is not woken":
        ("couchdb", "none", Watchers, "_changed", "watcher.woken.set()", "pass"),
    "any user is a member":
        ("couchdb", "none", Caller, "_belongs_to", "in group.names", "and group.names"),
    "rqlite's reads are stale":
        ("sql", "isolation", rqlite_api, "serve", '== "none" and', '!= "strong" and'),
}  # fmt: skip


def simulate(seed, service, faults, seconds, **changes):
    settings = ClusterSettings(parse_faults(faults), nodes=3, service=service, seconds=seconds)
    return run(protocols.load("raft"), draw_plan(seed, settings)._replace(**changes))


@pytest.mark.slow
@pytest.mark.parametrize("mix", [MODELS, RANDOM])
@pytest.mark.parametrize("service", WORKLOADS)
def test_correct_servers_satisfy_all_clients(service, mix):
    result = simulate(1, service, "none", 1, mix=mix, clients=tuple(range(50)))
    assert result.violation is None and result.answered


@pytest.mark.slow
def test_an_embedded_object_matches_its_model_under_faults():
    result = simulate(1, EMBEDDED, "crash,isolation,restart", 6)
    assert result.violation is None and result.answered


@pytest.mark.campaign
@pytest.mark.parametrize("name", MUTANTS)
def test_the_clients_of_a_model_find_a_mutant(name):
    service, faults, owner, method, old, new = MUTANTS[name]
    with Mutant(name, edited(name, getattr(owner, method), old, new).attributes, owner).patched():
        for seed in range(SEEDS):
            if violation := simulate(seed, service, faults, 8, mix=MODELS).violation:
                print(f"{name}: seed {seed}: {violation.text[:300]}")
                assert violation.invariant in ("model", "watches", "atomicity"), violation
                return
    pytest.fail(f"it has survived {SEEDS} seeds")
