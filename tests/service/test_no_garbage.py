"""Nodes never run a full garbage collection, so short-lived objects must leave no cycles."""

from __future__ import annotations

import gc
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from redis_peer import Peer
from served_member import Stage

from comitia.frontends.redis.connection import RedisConnection
from comitia.system.ports import free_ports


@pytest.fixture
def uncollected() -> Iterator[None]:
    gc.collect()
    gc.disable()
    yield
    gc.enable()


@pytest.mark.slow
@pytest.mark.parametrize(
    "said",
    [
        b"GET k\r\n",
        b"CLIENT ID\r\nMULTI\r\nSELECT 1\r\nGET k\r\nEXEC\r\nWATCH k\r\n",
        b"FOO\r\nSELECT 99\r\nMULTI\r\nSET k\r\nEXEC\r\n",
        b"HALF A COMM",
    ],
)
def test_a_connection_that_ended_is_gone(stage: Stage, uncollected: None, said: bytes) -> None:
    stage.open()
    for _ in range(5):
        client = Peer(stage.port)
        client.socket.sendall(said)
        client.call(b"\r\nPING\r\n")
        client.close()
    until_s = time.monotonic() + 10
    while stage.front.door.connections and time.monotonic() < until_s:
        time.sleep(0.01)
    stage.set(lambda cluster: None)  # a turn of the loop later
    left = [each for each in gc.get_objects() if type(each) is RedisConnection]
    assert [each for each in left if each.server is stage.front.door] == []


@pytest.mark.slow
def test_a_process_of_a_node_never_collects_all_and_leaves_other_programs_alone() -> None:
    program = """
import gc
from comitia.system import gc as collector
before = gc.get_threshold(), gc.get_freeze_count()
import comitia.node.host, comitia.frontends.redis
assert (gc.get_threshold(), gc.get_freeze_count()) == before
collector.begin()
collector.put_aside()
full = gc.get_stats()[2]["collections"]
kept = [[n] for n in range(300_000)]
assert gc.get_stats()[1]["collections"] > 5
assert gc.get_stats()[2]["collections"] == full
"""
    subprocess.run([sys.executable, "-c", program], check=True, env=os.environ)


AGAIN = """
import asyncio, gc, os, signal, sys, weakref
from comitia import protocols
from comitia.service import member_process as process
from comitia.node.config import Config
from comitia.frontends.registry import server_factory

members = []

async def starts_again():
    while not members or getattr(members[-1]().server.application, "host", None) is None:
        await asyncio.sleep(0.01)
    service, done = members[-1]().server.application, asyncio.Event()
    service.write([[b"SET", b"k", b"v", b"EX", b"1000"]], 9, lambda replies: done.set())
    await done.wait()
    hosts = [weakref.ref(service.host)]
    del service
    members[-1]().host.restart_needed.set()
    while len(members) < 2:
        await asyncio.sleep(0.01)
    print("gone" if hosts[0]() is None else "still there", flush=True)
    os.kill(os.getpid(), signal.SIGTERM)

class Noted(process.ServerMember):
    def __init__(self, *given, **named):
        super().__init__(*given, **named)
        members.append(weakref.ref(self))

async def main():
    at = {name: "127.0.0.1:0" for name in ("redis", "http")}
    config = Config(data=sys.argv[1], protocol=sys.argv[2], peer="127.0.0.1:" + sys.argv[3], **at)
    process.ServerMember = Noted
    playing = asyncio.create_task(starts_again())
    await process.run(config, *server_factory(protocols.load(config.protocol)))
    await playing

asyncio.run(main())
"""


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["raft", "caspaxos"])
def test_of_a_node_that_starts_again_in_its_process_nothing_is_left(
    tmp_path: Path, protocol: str
) -> None:
    port = str(free_ports(1)[0])
    words = [sys.executable, "-c", AGAIN, str(tmp_path), protocol, port]
    ran = subprocess.run(words, capture_output=True, text=True, timeout=60)
    assert "gone" in ran.stdout.splitlines(), ran.stdout + ran.stderr
