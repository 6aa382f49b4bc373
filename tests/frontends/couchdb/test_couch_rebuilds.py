"""Indexes outlast a snapshot of their history, and a member that lacks one does not hide that."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from couch_cluster import Client, CouchCluster, couch_cluster
from couch_views import define, ids, store
from timeouts import wait

from comitia.engine.couchdb.views.indexer import Indexer
from comitia.frontends.couchdb import rebuilds

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def no_background(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Indexer, "_work", lambda self, reader: None)
    monkeypatch.setattr(rebuilds, "POLL_S", 0.05)


def reinstall(cluster: CouchCluster, snapshot: list[bytes] | None = None) -> list[bytes]:
    """Let the first member install a complete snapshot, by default of its state; return that."""

    async def run() -> list[bytes]:
        machine, chunks = cluster.listener().machine, []
        for chunk in snapshot or machine.snapshot():
            chunks.append(chunk)
            await asyncio.sleep(0)
        machine.restore(chunks)
        return chunks

    return cluster.run(run())


def indexed_seq(db: Client) -> int:
    return db.get("/_design/d/_info")["view_index"]["update_seq"]


def test_an_index_outlasts_a_snapshot_of_its_own_history_only(tmp_path: Path) -> None:
    with couch_cluster(tmp_path) as cluster:
        db, again = cluster.client().new_database(), cluster.client().new_database()
        for each in (db, again):
            define(each)
            store(each, a={}, b={})
            assert ids(each) == "ab"
        again.ok("DELETE")
        again.ok("PUT")
        define(again)
        store(again, x={}, y={}, z={})
        db.put("c")
        older = reinstall(cluster)
        assert (indexed_seq(db), ids(db, update=False), ids(db)) == (3, "ab", "abc")
        assert (indexed_seq(again), ids(again, update=False)) == (0, "xyz")
        again.put("later")
        reinstall(cluster, older)
        assert (indexed_seq(db), ids(db, stale="ok")) == (0, "abc")


def test_a_member_that_rebuilds_is_up_unless_another_is_better_off(tmp_path: Path) -> None:
    def await_statuses(*statuses: int) -> None:
        def found() -> Any:
            return tuple(cluster.client(id)("GET", "/_up").status for id in cluster.ports)

        wait(lambda: found() == statuses, f"the statuses {statuses}")

    with couch_cluster(tmp_path, size=3) as cluster:
        db = cluster.client().new_database()
        define(db)
        store(db, a={}, b={})
        assert ids(db) == "ab"
        assert ids(db.at(cluster.ports[2]), update=False) == ""  # a first build, as in CouchDB
        await_statuses(200, 200, 200)
        for port in cluster.ports.values():
            assert ids(db.at(port)) == "ab"
    for path in tmp_path.glob("n*/couchdb/indexes.*"):
        path.unlink()
    with couch_cluster(tmp_path, size=3) as cluster:
        await_statuses(200, 200, 200)
        assert ids(db.at(cluster.ports[2]), stale="ok") == "ab"
        await_statuses(503, 200, 503)
        assert ids(db.at(cluster.ports[1]), update="lazy") == "ab"
        await_statuses(200, 200, 503)
