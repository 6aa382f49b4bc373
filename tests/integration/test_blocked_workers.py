"""Workers that block on all members get each job exactly once while leaders are killed."""

from __future__ import annotations

import threading
import time
from collections import Counter
from pathlib import Path
from signal import SIGKILL

import pytest
import redis
from processes import Cluster, running, wait

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("patience")]

HOME = 0
"""The job that ends a worker."""


class Workers:
    """Three at each member."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.done: Counter[int] = Counter()
        self.interrupted = 0
        """How often one does not know whether it was just being given a job."""
        self._threads = [threading.Thread(target=self._work, args=(n,)) for n in range(9)]
        for thread in self._threads:
            thread.start()

    def _work(self, number: int) -> None:
        client = self._cluster.client(self._cluster.ids[number % 3], timeout_s=100)
        while True:
            try:
                job = int(client.blpop("jobs", 0)[1])
                self.done[job] += 1
                if job == HOME:
                    return
            except (redis.RedisError, OSError) as error:
                self.interrupted += "not executed" not in str(error)
                time.sleep(0.05)

    def until_idle(self) -> None:
        """Wait until all of them wait."""
        for id in self._cluster.ids:
            client = self._cluster.client(id)
            wait(lambda client=client: client.info("clients")["blocked_clients"] == 3, "workers")

    def end(self, id: int) -> None:
        for _ in self._threads:
            push(self._cluster, id, HOME)
        for thread in self._threads:
            thread.join()


def push(cluster: Cluster, id: int, job: int) -> bool:
    """Have a job done, by member `id`; return whether it was certainly added."""
    while True:
        try:
            cluster.client(id).rpush("jobs", job)
            return True
        except redis.ResponseError as error:
            if "not executed" not in str(error):
                return False


def test_each_job_is_done_once_although_leaders_are_killed(tmp_path: Path) -> None:
    with running(tmp_path) as cluster:
        cluster.settle()
        workers = Workers(cluster)
        jobs = range(1, 101)
        for start in range(
            0, 100, 25
        ):  # idle workers die with their member, and take nothing along
            workers.until_idle()
            leader = cluster.leader()
            cluster.signal(leader, SIGKILL)
            other = next(id for id in cluster.ids if id != leader)
            some = [job for job in jobs[start : start + 25] if push(cluster, other, job)]
            wait(lambda some=some: all(workers.done[job] for job in some), "jobs")
            cluster.start(leader)
            cluster.settle()
        assert len(workers.done) > 90
        assert set(workers.done.values()) == {1}

        interrupted, certain = workers.interrupted, []  # and now while they are at work
        for start in range(1000, 1600, 200):
            leader = cluster.leader()
            other = next(id for id in cluster.ids if id != leader)
            killer = threading.Timer(0.3, cluster.signal, (leader, SIGKILL))
            killer.start()
            certain += [job for job in range(start, start + 200) if push(cluster, other, job)]
            killer.join()
            cluster.start(leader)
            cluster.settle()
        wait(lambda: not cluster.client(1).exists("jobs"), "no jobs")
        workers.end(1)
        lost = [job for job in certain if not workers.done[job]]
        assert len(lost) <= workers.interrupted - interrupted
        del workers.done[HOME]
        assert set(workers.done.values()) <= {0, 1}
        cluster.assert_equal_replicas()
