"""The supervisor of `comitia up` restarts failed nodes and reports their new process IDs."""

from itertools import count
from types import SimpleNamespace

from comitia.ops import supervisor
from comitia.ops.errors import OUTDATED
from comitia.ops.local_cluster import LocalCluster


def supervised(tmp_path, monkeypatch, code: int, seconds: int) -> list[str]:
    """Return the messages about a node that exits with `code` right after every start."""
    clock, pids, lines = SimpleNamespace(now=0, monotonic=lambda: clock.now), count(100), []
    monkeypatch.setattr(supervisor, "time", clock)
    cluster = LocalCluster(tmp_path, {})

    def start(id: int) -> None:
        cluster.processes[id] = SimpleNamespace(pid=next(pids), poll=lambda: code)
        cluster.started_s[id] = clock.now

    monkeypatch.setattr(cluster, "start", start)
    monkeypatch.setattr(cluster, "log", lambda id: "its log")
    monkeypatch.setattr(cluster, "tail", lambda id, lines: "an old disk")
    start(1)
    watching = supervisor.Supervisor(cluster, lines.append)
    for second in range(seconds):
        clock.now = second
        watching.poll()
    return lines


def test_a_node_that_keeps_failing_is_restarted_after_longer_delays(tmp_path, monkeypatch) -> None:
    assert supervised(tmp_path, monkeypatch, -9, 6) == [
        "n1 ended (SIGKILL), see its log; restarting in 1 s",
        "n1 restarted as process 101",
        "n1 ended (SIGKILL), see its log; restarting in 2 s",
        "n1 restarted as process 102",
        "n1 ended (SIGKILL), see its log; restarting in 4 s",
    ]


def test_a_node_on_an_outdated_disk_stays_down(tmp_path, monkeypatch) -> None:
    assert supervised(tmp_path, monkeypatch, OUTDATED, 6) == [
        "n1 ended and stays down: an old disk"
    ]
