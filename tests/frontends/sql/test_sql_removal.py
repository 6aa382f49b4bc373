"""`DROP DATABASE`."""

from __future__ import annotations

import asyncio

import pytest
from sql_cluster import SqlCluster, shared_cluster, sql_cluster

from comitia.engine.machine import MAX_DATABASES

pytestmark = pytest.mark.anyio
anyio_backend, members, cluster = shared_cluster(1, in_process=True)


async def test_only_a_writer_outside_a_transaction_removes_its_own_database(cluster: SqlCluster):
    client, drop = cluster.client(), f"DROP DATABASE {cluster.database}"
    await client.script("CREATE TABLE t (a); BEGIN IMMEDIATE")
    assert "within a transaction" in (await client.fails(drop)).message
    assert "only other" in (await cluster.client(database="other").fails(drop)).message
    assert (await cluster.client(readonly=True).fails(drop)).code == "SQLITE_READONLY"
    assert (await cluster.client(timeout=0).fails(drop)).code == "SQLITE_BUSY"
    await client.script("INSERT INTO t VALUES (1); COMMIT")
    assert await client.rows("SELECT * FROM t") == [(1,)]


async def test_open_connections_find_an_empty_database(cluster: SqlCluster) -> None:
    client, reader, with_temporary = (cluster.client() for _ in range(3))
    await client.script("CREATE TABLE t (a); INSERT INTO t VALUES (1)")
    await with_temporary.execute("CREATE TEMP TABLE copy AS SELECT * FROM t")
    await reader.script("BEGIN; SELECT * FROM t")
    await client.script(f'drop database if exists "{cluster.database.upper()}";' * 2)
    assert "no such table" in (await client.fails("SELECT * FROM t")).message
    await client.execute("CREATE TABLE t (a)")
    assert (await reader.fails("INSERT INTO t VALUES (2)")).code == "SQLITE_BUSY_SNAPSHOT"
    assert (await with_temporary.fails("INSERT INTO t SELECT * FROM copy")).code == "UNAVAILABLE"
    assert await client.rows("SELECT * FROM t") == []


@pytest.mark.slow
async def test_removed_databases_do_not_count_towards_the_limit(cluster: SqlCluster) -> None:
    for name in (f"gone{number}" for number in range(MAX_DATABASES + 2)):
        await cluster.client(database=name).script(f"CREATE TABLE t (a); DROP DATABASE {name}")
        assert name not in cluster.listener().machine.databases


@pytest.mark.slow
@pytest.mark.usefixtures("steady")
async def test_a_removal_follows_a_commit_and_reaches_a_member_that_was_down(tmp_path) -> None:
    async with sql_cluster(tmp_path) as own:
        writer = own.client(1)
        await own.client(3).script("CREATE TABLE t (a); SELECT * FROM t")
        assert len(list(tmp_path.glob("n3/sql/main.sqlite*"))) > 0
        await own.stop(3)
        await writer.script("BEGIN; INSERT INTO t VALUES (1)")
        await asyncio.gather(own.client(1).execute("DROP DATABASE main"), writer.execute("COMMIT"))
        await own.start(3)
        for id in own.running:
            assert await own.client(id).rows("SELECT * FROM sqlite_master") == []
            assert not own.listener(id).machine.databases
        assert not list(tmp_path.glob("n*/sql/main.sqlite"))
