"""An operator follows the alarm past a command that fails at every real member."""

import re
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from changed_data import CASES, KEY, RIGHT, request_at
from timeouts import wait

from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.system.ports import free_block

SERVER = str(Path(__file__).with_name("defective_server.py"))


@pytest.mark.slow
@pytest.mark.usefixtures("steady")
def test_the_alarm_names_a_command_line_that_ends_the_stall(tmp_path):
    cluster = LocalCluster(tmp_path, Ports.free(3), {})
    cluster.programs = dict.fromkeys(cluster.ids, (SERVER,))
    cluster.doors = {"etcd": free_block(range(3))}

    def comitia(*words):
        line = [sys.executable, "-m", "comitia", *words, "--node", cluster.http(1)]
        return subprocess.run(line, capture_output=True, text=True, check=False)

    def follow_alarm():
        found = re.search(r"`comitia\s+(skip\s+redis\s+[\d.]+)`", comitia("status").stdout)
        return found and comitia(*found[1].split(), "--yes").returncode == 0

    try:
        cluster.start_all()
        list(cluster.wait_until_served())
        request_at(cluster, CASES["redis"], cluster.ids, "put", KEY, RIGHT)
        (address,) = cluster.addresses([1])
        with socket.create_connection((address.host, address.port)) as client:
            client.sendall(b"INCRBYFLOAT %b 1\r\n" % KEY)
            wait(lambda: "ZeroDivisionError" in comitia("status").stdout, "the alarm")
        request_at(cluster, CASES["etcd"], [1], "put", KEY, RIGHT)
        assert "does not fail at command 1.7" in comitia("skip", "redis", "1.7", "--yes").stderr
        wait(follow_alarm, "the skip")
        for id in cluster.ids:
            assert request_at(cluster, CASES["redis"], [id], "get", KEY) == RIGHT
    finally:
        cluster.stop()
