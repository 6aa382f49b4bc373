"""Large reads fail before the engine runs out of memory, and the engine before its member."""

import sys

import pytest
from couch_cluster import couch_cluster

from comitia.engine.couchdb import executor
from comitia.engine.couchdb.function_log import FunctionLog, Notes, Origin
from comitia.engine.couchdb.machine import CouchDb
from comitia.engine.couchdb.read_budget import ReadBudget
from comitia.engine.messages import Start
from comitia.engine.worker import Engine
from comitia.frontends.couchdb import hub
from comitia.wire.couchdb.errors import CouchError


def test_large_reads_share_the_budget_and_small_ones_need_none():
    budget = ReadBudget(10 << 20)
    for size in (6 << 20, 10 << 20, 3 << 20):
        budget.reserve("first", size)
    budget.reserve("small", 1 << 20)
    with pytest.raises(CouchError, match="try again"):
        budget.reserve("second", 3 << 20)
    budget.release("first")
    budget.reserve("second", 10 << 20)


@pytest.mark.slow
def test_a_read_that_needs_too_much_memory_fails_alone(tmp_path, monkeypatch):
    monkeypatch.setattr(executor, "engine_share", lambda memory: 2 << 20)
    with couch_cluster(tmp_path) as cluster:
        db = cluster.client().new_database()
        db.ok("PUT", "/d/a", data := bytes(2 << 20))
        inline = db("GET", "/_all_docs?include_docs=true&attachments=true")
        assert inline.status in (500, 503) and b"MiB for reads" in inline.data
        assert db("GET", "/d/a").data == data
        for number in range(8):
            db.put(f"k{number}", key=[number] * 10_000)
        query = {"selector": {}, "sort": ["key"], "fields": ["_id"]}
        for _ in range(2):
            assert db("POST", "/_find", query).error == (500, "out_of_memory")
            assert len(db.ok("POST", "/_find", query | {"limit": 3})["docs"]) == 3


@pytest.mark.skipif(sys.platform != "linux", reason="it needs /proc")
@pytest.mark.parametrize(("share", "failures"), [(1 << 20, 1), (1 << 40, 0)])
def test_an_engine_beyond_its_limit_stops(tmp_path, monkeypatch, share, failures):
    monkeypatch.setattr(executor, "engine_share", lambda memory: share)
    sent = []
    engine = Engine(Start(str(tmp_path), CouchDb.executor, {}), sent.append, None)
    engine.check_memory()
    engine.close()
    assert ["exceeded its 5 MiB" in each.reason for each in sent] == [True] * failures


@pytest.mark.slow
def test_the_rules_of_deleted_databases_do_not_fill_the_member(tmp_path, monkeypatch):
    monkeypatch.setattr(hub, "CACHED_RULES_BYTES", 25_000, raising=False)
    with couch_cluster(tmp_path) as cluster:
        server, names = cluster.client(), [f"db{number}" for number in range(6)]
        for name in names:
            server.ok("PUT", f"/{name}")
            server.ok("PUT", f"/{name}/_security", {"members": {"names": ["x" * 10_000]}})
            server.ok("DELETE", f"/{name}")
        cache = cluster.listener()._service.hub._cache
        assert [name for name in names if cache.get(hub.database_key(name))] == names[-2:]


def test_the_notes_of_functions_go_with_their_database():
    log = FunctionLog()
    for db in (1, 2):
        log.add(Origin(db, "name", "design"), Notes("map", "messages", 1, [("id", "text")]))
    log.forget_database(1)
    assert not log.counts(1, "design") and log.counts(2, "design")
