"""A Sentinel client finds the new leader after the old one is killed."""

from __future__ import annotations

import time
from pathlib import Path
from signal import SIGKILL

import pytest
import redis
from processes import running, wait
from redis.sentinel import Sentinel

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("steady")]


def test_the_sentinel_of_redis_py_finds_the_next_leader(tmp_path: Path) -> None:
    with running(tmp_path) as cluster:
        cluster.settle()
        nodes = [("127.0.0.1", port) for port in cluster.redis.values()]
        sentinel = Sentinel(nodes, socket_timeout=60)
        first = cluster.leader()
        leader = sentinel.master_for("mymaster")
        assert sentinel.discover_master("comitia") == ("127.0.0.1", cluster.redis[first])
        wait(lambda: len(sentinel.discover_slaves("mymaster")) == 2, "both followers")
        leader.set("before", "1")
        cluster.signal(first, SIGKILL)
        began_s = time.monotonic()

        def written() -> bool:
            try:
                return bool(leader.set("after", "2"))
            except redis.RedisError:
                return False

        wait(written, "the next leader")
        print(f"found after {time.monotonic() - began_s:.2f} s")
        assert sentinel.discover_master("mymaster")[1] == cluster.redis[cluster.leader()]
        assert leader.mget("before", "after") == [b"1", b"2"]
        wait(lambda: len(sentinel.discover_slaves("mymaster")) == 1, "the one that is left")
        cluster.start(first)
        wait(lambda: len(sentinel.discover_slaves("mymaster")) == 2, "the one that came back")
