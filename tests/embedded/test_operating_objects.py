"""The operators' commands on replicated objects."""

from __future__ import annotations

import logging
import shutil
import subprocess
import sys

import pytest
from stock import Stock
from timeouts import wait

import comitia
import comitia.sqlite
from comitia.ops.cluster_status import cluster_status
from comitia.ops.leadership import transfer_leadership
from comitia.ops.local_cluster import Ports

pytestmark = pytest.mark.slow


class Members:
    """Three members in this process, each with an HTTP port."""

    def __init__(self, data):
        self.data, self.ports, self.opened = data, Ports.free(3), {}
        self.members = {id: f"127.0.0.1:{at.peer}" for id, at in self.ports.items()}

    def http(self, node):
        return f"127.0.0.1:{self.ports[node].http}"

    def open(self, node, kind=Stock):
        self.opened[node] = comitia.open(
            kind, self.data / f"n{node}", members=self.members, node=node, http=self.http(node)
        )
        return self.opened[node]

    def close(self, *nodes):
        for node in nodes or list(self.opened):
            comitia.close(self.opened.pop(node))


@pytest.fixture
def members(tmp_path):
    made = Members(tmp_path)
    with comitia.within(60):
        yield made
    made.close()


def operate(*words, status=0, cwd=None):
    """Run a subcommand of `comitia`, and return all that it has printed."""
    done = subprocess.run(
        [sys.executable, "-m", "comitia", *map(str, words)],
        cwd=cwd, capture_output=True, text=True, timeout=120, check=False,
    )  # fmt: skip
    said = done.stdout + done.stderr
    assert done.returncode == status, said
    assert "Traceback" not in said
    return said


def test_a_member_that_lost_its_disk_is_replaced_without_a_restart_of_its_program(members):
    one, *_ = [members.open(node) for node in (1, 2, 3)]
    assert one.put("chair", 7) == 7
    members.close(2)
    shutil.rmtree(members.data / "n2")
    emptied = members.open(2)
    said = operate("members", "replace", "n2", "--yes", "--node", members.http(1))
    assert "n4 has taken the place of n2" in said
    members.close(3)
    assert emptied.put("chair") == 8


def test_one_member_with_an_http_port_is_enough_to_operate_all(members, caplog):
    access_log = logging.getLogger("uvicorn.access")
    access_log.addHandler(caplog.handler)
    one = members.open(1)
    for node in (2, 3):
        data = members.data / f"n{node}"
        members.opened[node] = comitia.open(Stock, data, members=members.members, node=node)
    assert one.put("chair", 7) == 7
    nodes = (members.http(1),)
    wait(lambda: len(cluster_status(nodes).found) == 3, "the status of all members")
    for node in (2, 3):
        transfer_leadership(nodes, node)
    assert caplog.handler in access_log.handlers, "the program's own uvicorn goes on logging"
    access_log.removeHandler(caplog.handler)


def test_a_founder_that_lost_its_disk_stops_beside_the_survivors_and_is_replaced(members):
    alone = {1: members.members[1]}

    def open_member(node):
        directory, peer = members.data / f"n{node}", members.members[node]
        members.opened[node] = comitia.open(
            Stock, directory, members=alone, node=node, peer=peer, http=members.http(node)
        )
        return members.opened[node]

    assert open_member(1).put("chair", 7) == 7
    for node in (2, 3):
        open_member(node)
        peer = members.members[node]
        operate("members", "add", f"n{node}", "--peer", peer, "--yes", "--node", members.http(1))
    members.close()
    shutil.rmtree(members.data / "n1")
    emptied = open_member(1)
    assert emptied.put("chair") == 1  # no survivor runs
    two, _ = open_member(2), open_member(3)
    assert two.of("chair") == 7
    wait((members.data / "n1" / "displaced").exists, "a survivor's call")
    with comitia.within(0.5), pytest.raises(comitia.NotExecuted):
        emptied.of("chair")
    operate("members", "replace", "n1", "--yes", "--node", members.http(2))
    assert emptied.put("chair") == 8


def test_an_empty_directory_begins_nothing_if_the_cluster_exists(members):
    with pytest.raises(ValueError, match="holds no data, and initial_cluster_state is existing"):
        comitia.open(Stock, members.data / "single", initial_cluster_state="existing")
    with pytest.raises(comitia.sqlite.OperationalError, match="holds no data"):
        comitia.sqlite.connect(members.data / "sql", initial_cluster_state="existing")
    members.opened[1] = emptied = comitia.open(
        Stock, members.data, members={1: members.members[1]}, initial_cluster_state="existing"
    )
    with comitia.within(0.2), pytest.raises(comitia.NotExecuted, match="members replace n1"):
        emptied.put("chair")
