"""An operator follows the alarm past a command that fails at every real member."""

import contextlib
import http.client
import json
import re
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest
import redis
from changed_data import CASES, KEY, RIGHT, request_at
from timeouts import wait

from comitia import protocols
from comitia.ops.backup import loaded_backup
from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.ops.rescue.surviving_data import read_surviving_data
from comitia.system.ports import free_block

SERVER = str(Path(__file__).with_name("defective_server.py"))
REDIS, ETCD = CASES["redis"], CASES["etcd"]
pytestmark = pytest.mark.slow


def comitia(*words):
    line = [sys.executable, "-m", "comitia", *map(str, words)]
    return subprocess.run(line, capture_output=True, text=True, check=False)


def defective(*words):
    line = [sys.executable, SERVER, *map(str, words)]
    return subprocess.run(line, capture_output=True, text=True, check=False)


@contextlib.contextmanager
def running(directory, size):
    cluster = LocalCluster(directory, Ports.free(size), {})
    cluster.programs = dict.fromkeys(cluster.ids, (SERVER,))
    cluster.doors = {"etcd": free_block(range(size))}
    try:
        cluster.start_all()
        list(cluster.wait_until_served())
        request_at(cluster, REDIS, cluster.ids, "put", KEY, RIGHT)
        yield cluster
    finally:
        cluster.stop()


def poison(cluster, request, cause, deaths=0):
    """Send `request`, and return the command line that the alarm recommends."""

    def advice(id):
        status = str(cluster.status(id))
        return cause in status and re.search(r"`comitia (skip redis [\d.]+)`", status)

    (address,) = cluster.addresses([1])
    with socket.create_connection((address.host, address.port)) as client:
        client.sendall(request + b"\r\n")
        for _ in range(deaths):
            wait(lambda: cluster.processes[1].poll() is not None, "the crash")
            cluster.start(1)
        wait(lambda: all(map(advice, cluster.ids)), "the alarm")
    request_at(cluster, ETCD, [1], "put", KEY, RIGHT)
    return *advice(1)[1].split(), "--yes", "--node", cluster.http(1)


def follow(cluster, advice):
    wait(lambda: comitia(*advice).returncode == 0, "the skip")
    for id in cluster.ids:
        assert request_at(cluster, REDIS, [id], "get", KEY) == RIGHT


@pytest.mark.usefixtures("steady")
def test_the_alarm_names_a_command_line_that_ends_the_stall(tmp_path):
    with running(tmp_path, 3) as cluster:
        advice = poison(cluster, b"INCRBYFLOAT %b 1" % KEY, "ZeroDivisionError")
        refusal = comitia("skip", "redis", "1.7", *advice[3:]).stderr
        assert "does not fail at command 1.7" in refusal
        backup = comitia("backup", tmp_path / "backup", "--node", cluster.http(1))
        assert "redis is STALLED" in backup.stdout and "etcd 1" in backup.stdout, backup
        follow(cluster, advice)


RUNAWAYS = {
    "more memory": b"for i=1,1500 do pcall(redis.call,'SETRANGE',i,900000,'x') end",
    "more than 1 s": b"for i=1,50000 do redis.call('SET',i,i) redis.call('KEYS','*x') end",
}


@pytest.mark.parametrize("cause", RUNAWAYS)
def test_a_script_that_would_end_or_block_every_member_stalls_only_redis(
    tmp_path, monkeypatch, cause
):
    if cause != "more memory":
        monkeypatch.setenv("LONGEST_S", "1")
    with running(tmp_path, 1) as cluster:
        follow(cluster, poison(cluster, b'EVAL "%b" 0' % RUNAWAYS[cause], cause))
        assert request_at(cluster, REDIS, [1], "execute", b"DBSIZE") == 1


@pytest.mark.parametrize(
    "script",
    [
        b"local s=('x'):rep(4e6) for i=1,200 do pcall(redis.call,'SET',i,s) end",
        b"redis.call('SETRANGE','v1',4e6,'x') for i=1,200 do redis.call('RPUSH','l',1) end "
        b"pcall(redis.call,'SORT','l','GET','v*','STORE','sorted')",
    ],
    ids=["arguments", "sort"],
)
def test_a_few_large_allocations_stall_only_redis(tmp_path, script):
    with running(tmp_path, 1) as cluster:
        poison(cluster, b'EVAL "%b" 0' % script, "more memory")


def test_a_member_that_keeps_dying_in_a_command_comes_up_with_only_its_service_stalled(
    tmp_path, monkeypatch
):
    monkeypatch.setenv("OOM_KILLS", "1")
    with running(tmp_path, 1) as cluster:
        request = b"SET before 1\r\nGETSET a b\r\nSET after 1"
        advice = poison(cluster, request, "keeps dying", deaths=3)
        cluster.kill(1)
        cluster.start(1)
        follow(cluster, advice)
        assert request_at(cluster, REDIS, [1], "execute", b"EXISTS", b"before", b"a", b"after") == 2


def etcd_call(cluster, path, **body):
    client = http.client.HTTPConnection("127.0.0.1", cluster.door("etcd", 1), timeout=30)
    with contextlib.closing(client):
        client.request("POST", f"/v3/{path}", json.dumps(body))
        return json.load(client.getresponse())


def test_a_short_lease_is_renewed_while_a_script_of_minutes_is_replayed(tmp_path, monkeypatch):
    monkeypatch.setenv("LONGEST_S", "1")
    monkeypatch.setenv("UNLIMITED_REPLAYS", "1")
    with running(tmp_path, 1) as cluster:
        (address,) = cluster.addresses([1])
        lease = etcd_call(cluster, "lease/grant", TTL=4)["ID"]
        with socket.create_connection((address.host, address.port)) as client:
            client.sendall(b'EVAL "%b" 0\r\n' % RUNAWAYS["more than 1 s"])
            wait(lambda: "more than 1 s" in str(cluster.status(1)), "the stall")
        for _ in range(6):
            assert etcd_call(cluster, "lease/keepalive", ID=lease)["result"]["TTL"] == "4"
            time.sleep(0.5)
        assert "more than 1 s" in str(cluster.status(1))  # the replay still runs


def test_a_long_batch_of_short_commands_takes_effect_once(tmp_path, monkeypatch):
    monkeypatch.setenv("LONGEST_S", "0.3")
    scripts = [
        f"redis.call('INCR','n') {work}"
        for work in ("for i=1,9000 do redis.call('GET',i) end", "for i=1,5e6 do end")
    ]
    with running(tmp_path, 1) as cluster:
        (address,) = cluster.addresses([1])
        with redis.Redis(address.host, address.port, socket_timeout=60) as client:  # it retries
            pipeline = client.pipeline(transaction=False)
            for script in scripts * 20:
                pipeline.eval(script, 0)
            with pytest.raises(redis.ResponseError, match="UNKNOWN outcome"):
                pipeline.execute()
        assert request_at(cluster, REDIS, [1], "get", b"n") == b"40"


def test_a_transaction_whose_response_would_end_every_member_fails_alone(tmp_path):
    everything = {"request_range": {"key": "AA==", "range_end": "AA=="}}
    with running(tmp_path, 1) as cluster:
        for key in range(10):
            request_at(cluster, ETCD, [1], "put", b"%d" % key, bytes(900_000))
        steps = [{"request_put": {"key": "YQ=="}}, *[everything] * 120]
        assert "lacks the memory" in etcd_call(cluster, "kv/txn", success=steps)["message"]
        assert etcd_call(cluster, "kv/range", key="YQ==")["count"] == "1"
        assert "service stalled" not in cluster.log(1).read_text()
        assert request_at(cluster, REDIS, [1], "get", KEY) == RIGHT


@pytest.mark.campaign
def test_a_rescue_passes_a_failing_command_only_as_the_operator_has_decided(tmp_path, monkeypatch):
    monkeypatch.setenv("NO_CHECKPOINTS", "1")  # the skip stays in the log
    with running(tmp_path / "old", 1) as cluster:
        advice = poison(cluster, b"INCRBYFLOAT %b 1" % KEY, "ZeroDivisionError")
        cluster.kill(1)
        rescue = "rescue", tmp_path / "old", "--yes", "--data"
        assert "--without redis" in defective(*rescue, tmp_path / "a").stderr
        partial = defective(*rescue, tmp_path / "a", "--without", "redis")
        assert partial.returncode == 0 and "LOST: all data of redis" in partial.stdout, partial
        cluster.start(1)
        follow(cluster, advice)
        cluster.kill(1)
    assert not any((tmp_path / "old").glob("n1/snapshots/*"))
    # This process lacks the bug, and must not execute the command either.
    with (
        read_surviving_data((tmp_path / "old",), tmp_path, protocols.load) as surviving,
        loaded_backup(surviving.backup) as service,
    ):
        assert surviving.keys == 2
        assert service.machine.read([[b"GET", KEY]]) == [RIGHT]
