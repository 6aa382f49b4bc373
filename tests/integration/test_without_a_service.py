"""One bad page of SQL prevents neither the backup nor the rescue of the other services."""

import json

import pytest
from changed_data import CASES, KEY, RIGHT, change_files, request_at
from processes import comitia
from timeouts import wait

from comitia.node.storage import damage_record
from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.system.ports import free_block

REDIS, SQL = CASES["redis"], CASES["sql"]


@pytest.mark.campaign
@pytest.mark.slow
@pytest.mark.usefixtures("patience")
def test_the_refusal_names_the_option_that_saves_the_rest(tmp_path):
    cluster = LocalCluster(tmp_path / "old", Ports.free(1), {})
    cluster.doors = {"sql": free_block(range(1))}
    data, file = tmp_path / "old" / "n1", str(tmp_path / "backup")
    backup = ("backup", file, "--node", f"127.0.0.1:{cluster.ports[1].http}")
    cluster.start_all()
    try:
        list(cluster.wait_until_served())
        for case in (REDIS, SQL):
            request_at(cluster, case, [1], "put", KEY, RIGHT)
        for _ in range(18):  # a checkpoint, after which the log no longer has the value
            request_at(cluster, REDIS, [1], "put", b"ballast", bytes(4 << 20))
        wait(lambda: cluster.status(1).snapshot, "a checkpoint")
        wait(lambda: change_files(data / "sql"), "the value in a file")
        assert "DAMAGED" in comitia("verify", *backup[2:], code=1)
        assert "--without sql" in comitia(*backup, code=1)
        assert "no service sqlite" in comitia(*backup, "--without", "sqlite", code=1)
        summary = json.loads(comitia(*backup, "--without", "sql", "-o", "json"))
        assert (summary["without"], summary["services"]) == (["sql"], {"redis": 2})
    finally:
        cluster.stop()
    said = comitia("restore", file, "--data", str(tmp_path / "restored"), "--yes")
    assert "sql is LEFT OUT" in said and "LOST: all data of sql" in said

    rescue = ("rescue", str(data), "--data", str(tmp_path / "rescued"), "--yes")
    assert damage_record.read(data).damaged
    assert "--without sql" in comitia(*rescue, code=1)
    (data / "damage").unlink()  # the rescue finds the bad page by itself
    assert "--without sql" in comitia(*rescue, code=1)
    (data / "sql" / "main.sqlite").unlink()
    said = comitia(*rescue, code=1)
    assert "--without sql" in said and "leave its directory out" in said
    (data / "sql" / "main.sqlite").symlink_to("lost")  # now the files cannot even be copied
    assert "--without sql" in comitia(*rescue, code=1)
    said = comitia(*rescue, "--without", "sql")
    assert "2 keys are left" in said and "sql is LEFT OUT" in said
