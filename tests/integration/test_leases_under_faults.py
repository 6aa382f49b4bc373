"""Sessions and leases survive a lost majority, and are renewed even on a full disk."""

from __future__ import annotations

import json
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import replicated_logs
from kazoo.client import KazooClient
from timeouts import wait

from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.system.ports import free_block

TTL_S = 8
LONG = pytest.mark.campaign
LOGS = [pytest.param(name, marks=[] if name == "raft" else LONG) for name in replicated_logs.LOGS]

pytestmark = pytest.mark.slow


@contextmanager
def running(folder: Path, protocol: str) -> Iterator[LocalCluster]:
    cluster = LocalCluster(folder, Ports.free(3), {"protocol": protocol})
    cluster.doors = {door: free_block(range(3)) for door in ("zookeeper", "etcd")}
    try:
        cluster.start_all()
        list(cluster.wait_until_served())
        yield cluster
    finally:
        cluster.stop()


def etcd(cluster: LocalCluster, id: int, path: str, **request: object) -> dict:
    """Return the first answer of a member that is no error."""
    url = f"http://127.0.0.1:{cluster.door('etcd', id)}/v3/{path}"
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def ask() -> dict | None:
        try:
            with opener.open(url, json.dumps(request).encode(), 60) as answer:
                said = json.loads(answer.readline())
        except OSError:
            return None
        return None if "error" in said else said.get("result", said)

    return wait(ask, f"an answer to {path}")


@pytest.mark.parametrize("protocol", LOGS)
@pytest.mark.parametrize("survivor_leads", [True, pytest.param(False, marks=LONG)])
def test_a_lease_outlasts_a_lost_majority_and_ends_when_its_owner_is_gone(
    tmp_path: Path, protocol: str, survivor_leads: bool
) -> None:
    with running(tmp_path, protocol) as cluster:
        survivor = cluster.leader() if survivor_leads else cluster.leader() % 3 + 1
        others = [id for id in cluster.ids if id != survivor]
        lease = etcd(cluster, survivor, "lease/grant", TTL=TTL_S)["ID"]
        for id in others:
            cluster.kill(id)
        time.sleep(TTL_S * 1.5)
        for id in others:
            cluster.start(id)
        etcd(cluster, survivor, "kv/put", key="YQ==")
        time.sleep(1.5)  # a leader that took the lease for expired would have ended it by now
        assert etcd(cluster, survivor, "lease/keepalive", ID=lease).get("TTL") == str(TTL_S)
        wait(lambda: not etcd(cluster, survivor, "lease/leases").get("leases"), "the lease's end")


@pytest.mark.parametrize("protocol", LOGS)
def test_while_no_disk_takes_writes_every_member_renews_leases_and_serves_new_sessions(
    tmp_path: Path, protocol: str
) -> None:
    with running(tmp_path, protocol) as cluster:
        lease = etcd(cluster, 1, "lease/grant", TTL=600)["ID"]
        for id in cluster.ids:
            wait((tmp_path / f"n{id}" / "wal" / "spare").exists, "a spare segment")
            (tmp_path / f"n{id}" / "wal").rename(tmp_path / f"n{id}" / "elsewhere")
        wait(lambda: all((s := cluster.status(id)) and s.disk for id in cluster.ids), "no room")
        for id in cluster.ids:
            assert etcd(cluster, id, "lease/keepalive", ID=lease)["TTL"] == "600"
            client = KazooClient(f"127.0.0.1:{cluster.door('zookeeper', id)}", timeout=60)
            try:
                client.start(60)
                assert client.get_children("/") == ["zookeeper"]
            finally:
                client.stop()
                client.close()
