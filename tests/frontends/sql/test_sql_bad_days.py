"""Members that stop, lag, lose their files or have another version of SQLite."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from node_cluster import eventually
from sql_cluster import SqlCluster, sql_cluster

from comitia.engine.sql import log_writer
from comitia.frontends.sql import databases
from comitia.system import disk

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


async def failure_of(cluster: SqlCluster, id: int) -> str:
    """Wait until a member has stopped by itself, and return its reason."""
    failure = cluster.running[id].host.failure
    await eventually(failure.done)
    return str(failure.exception() or failure.result())


async def compact_logs(cluster: SqlCluster) -> None:
    """Make the members 1 and 2 drop the log that member 3 lacks."""
    for host in (cluster.running[id].host for id in (1, 2)):
        slot = host.applied
        host.file_snapshots.request_checkpoint()
        host.wake()
        await eventually(
            lambda at=host, slot=slot: at.compaction.laggards.give_up() or at.snapshot_slot >= slot
        )


async def test_the_lock_of_a_dead_member_expires_with_all_its_claims(tmp_path: Path) -> None:
    async with sql_cluster(tmp_path) as cluster:
        holder, other = cluster.client(3), cluster.client(1)
        await holder.script("CREATE TABLE t (x); BEGIN; INSERT INTO t VALUES (1)")
        waiting = [
            asyncio.create_task(cluster.client(3).fails("BEGIN IMMEDIATE")) for _ in range(30)
        ]
        await eventually(lambda: len(cluster.listener(1).machine.locks) == 31)
        cluster.listener(3).databases.locks.release = lambda claim: None  # it says no goodbye
        await cluster.stop(3)
        await asyncio.gather(*waiting)
        await other.execute("INSERT INTO t VALUES (2)")
        await cluster.start(3)
        assert await other.rows("SELECT x FROM t") == [(2,)]


async def test_a_transaction_outlives_the_leader(tmp_path: Path) -> None:
    async with sql_cluster(tmp_path) as cluster:
        await cluster.client().execute("CREATE TABLE t (x)")
        leader = cluster.listener().cluster.view.leader
        db = cluster.client(leader % 3 + 1)
        await db.script("BEGIN; INSERT INTO t VALUES (1)")
        await cluster.stop(leader)
        await db.script("INSERT INTO t VALUES (2); COMMIT")
        assert await db.value("SELECT sum(x) FROM t") == 3


async def test_a_member_that_lags_receives_all_databases_and_the_lock(tmp_path: Path) -> None:
    async with sql_cluster(tmp_path, options={"trailing_bytes": 0}) as cluster:
        await cluster.stop(3)
        for name in ("main", "other"):
            await cluster.client(database=name).script(
                "CREATE TABLE t (x); INSERT INTO t VALUES (randomblob(300000))"
            )
        await (holder := cluster.client()).script("BEGIN; INSERT INTO t VALUES (1)")
        await compact_logs(cluster)
        await cluster.start(3)
        await eventually(lambda: len(cluster.listener(3).machine.databases) == 2)
        assert (await cluster.client(3, timeout=0).fails("DELETE FROM t")).code == "SQLITE_BUSY"
        await holder.execute("COMMIT")
        for cluster.database in ("main", "other"):
            await cluster.assert_equal_rows()


async def test_a_nearly_full_disk_refuses_writes_and_serves_reads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with sql_cluster(tmp_path, 1) as cluster:
        db, free_bytes = cluster.client(), disk.free_bytes
        await db.script("CREATE TABLE t (x); BEGIN; INSERT INTO t VALUES (1)")
        with monkeypatch.context() as patch:
            patch.setattr(
                disk, "free_bytes", lambda at: 0 if "sql" in at.parts[-1:] else free_bytes(at)
            )
            await db.execute("SELECT 1")
            await eventually(lambda: "NOSPACE" in cluster.listener().summary().alarms)
            assert (await db.fails("COMMIT")).code == "SQLITE_FULL"
            assert (await db.fails("INSERT INTO t VALUES (2)")).code == "SQLITE_FULL"
            assert await db.rows("SELECT * FROM t") == []
        await db.execute("SELECT 1")
        await eventually(lambda: not cluster.listener().summary().alarms)
        await db.execute("INSERT INTO t VALUES (3)")
        with monkeypatch.context() as patch:
            patch.setattr(disk, "free_bytes", lambda at: 1000)
            assert "VACUUM needs" in (await db.fails("VACUUM")).message


async def test_a_write_that_finds_only_this_disk_full_stops_the_member(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    start = log_writer.LogWriter.__init__

    def start_on_small_disk(writer: log_writer.LogWriter, *args: Any) -> None:
        start(writer, *args)
        writer._budgeted.db.pragma("max_page_count", 10)

    monkeypatch.setattr(log_writer.LogWriter, "__init__", start_on_small_disk)
    async with sql_cluster(tmp_path, 1) as cluster:
        await (db := cluster.client()).execute("CREATE TABLE t (x)")
        writing = asyncio.create_task(db.fails("INSERT INTO t VALUES (zeroblob(100000))"))
        assert "disk is full" in await failure_of(cluster, 1)
        writing.cancel()


async def test_a_member_without_room_for_the_databases_catches_up_once_it_has_some(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with sql_cluster(tmp_path, options={"trailing_bytes": 0}) as cluster:
        await cluster.client().execute("CREATE TABLE t (x)")
        await cluster.stop(3)
        await cluster.client().execute("INSERT INTO t VALUES (randomblob(3000000))")
        await compact_logs(cluster)
        free_bytes, checks = disk.free_bytes, []

        def little_at_member_3(at: Path) -> int:
            if at != tmp_path / "n3":
                return free_bytes(at)
            checks.append(at)
            return 2_000_000

        with monkeypatch.context() as patch:
            patch.setattr("comitia.node.transport.snapshot_transfer.SEGMENT_BYTES", 1 << 20)
            patch.setattr(disk, "free_bytes", little_at_member_3)
            starting = asyncio.create_task(cluster.start(3))  # it waits for the snapshot
            await eventually(lambda: checks)
            await cluster.client().execute("INSERT INTO t VALUES (1)")
            assert cluster.listener(3).machine.file_bytes < 3_000_000
        await starting
        await eventually(lambda: cluster.listener(3).machine.file_bytes > 3_000_000)
        await cluster.assert_equal_rows()


@pytest.mark.parametrize("statement", ["SELECT * FROM t", "DELETE FROM t WHERE x"])
async def test_a_damaged_file_stops_only_its_member(tmp_path: Path, statement: str) -> None:
    async with sql_cluster(tmp_path) as cluster:
        await cluster.client(3).script("CREATE TABLE t (x); INSERT INTO t VALUES (0)")
        page = await cluster.client(3).value("SELECT rootpage FROM sqlite_schema WHERE name = 't'")
        await cluster.stop(3)
        with (tmp_path / "n3/sql/main.sqlite").open("r+b") as file:
            file.seek(4096 * (page - 1))
            file.write(b"\xff" * 4096)
        await cluster.start(3)
        asking = asyncio.create_task(cluster.client(3).fails(statement))
        assert "main.sqlite" in await failure_of(cluster, 3)
        await cluster.stop(3)
        asking.cancel()
        assert await cluster.client(1).rows("SELECT x FROM t") == [(0,)]


async def test_members_with_different_versions_of_sqlite_need_changesets(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with sql_cluster(tmp_path) as cluster:
        own, db = databases.sqlite_version(), cluster.client()
        cluster.listener(2).backend.service.sql_queries.answer = lambda question: b"3.0.1"
        monkeypatch.setattr("comitia.service.peer_queries.TIMEOUT_S", 50)
        await eventually(lambda: len(cluster.running[1].host.reachable) == 2)
        assert f"3.0.1 and {own}" in (await db.fails("CREATE TABLE t (x)")).message
        await db.execute("PRAGMA comitia_replication = changesets")
        monkeypatch.setattr(log_writer, "VERSION", "3.0.1")  # that of every engine from now on
        await db.script("CREATE TABLE t (x); INSERT INTO t VALUES (1)")
        assert await cluster.client(2).value("SELECT x FROM t") == 1
        assert "3.0.1" in (await db.fails("PRAGMA comitia_replication = statements")).message


async def test_a_member_stops_rather_than_execute_statements_with_another_sqlite(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with sql_cluster(tmp_path, 1) as cluster:
        own, db = databases.sqlite_version(), cluster.client()
        await db.execute("CREATE TABLE t (x)")
        with monkeypatch.context() as patch:
            patch.setattr(databases, "sqlite_version", lambda: "3.0.1")
            message = (await db.fails("INSERT INTO t VALUES (1)")).message
            assert f"SQLite 3.0.1, and the cluster uses {own}" in message
        monkeypatch.setattr(log_writer, "VERSION", "3.0.1")
        writing = asyncio.create_task(db.fails("INSERT INTO t VALUES (1)"))
        reason = await failure_of(cluster, 1)
        assert "3.0.1" in reason
        assert own in reason
        writing.cancel()
