"""The rows of the table in `test_bad_members.py`: clients, as programs use them.

A row's function gets the members' addresses, and returns a function that makes one request and
raises if that fails.  Several workers call it at once, each with its own number.  Both may block,
or both are coroutine functions.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial
from typing import NamedTuple

from kazoo.client import KazooClient
from redis.sentinel import Sentinel

import comitia
import comitia.coordination.backends.etcd
import comitia.coordination.backends.zookeeper
import comitia.sqlite
from comitia.clients.sql import channel, discovery


class Row(NamedTuple):
    connect: Callable
    service: str
    timeout_s: float
    """The client's own timeout for one attempt."""
    visits: float = 0
    """How many messages it may still send to the bad member after it has settled."""


def joined(addresses):
    return ",".join(map(str, addresses))


def sentinel(addresses):
    nodes = [(at.host, at.port) for at in addresses]
    return Sentinel(nodes, socket_timeout=5).master_for("mymaster").incr


async def locks(scheme, addresses):
    session = comitia.connect(f"{scheme}://{joined(addresses)}")

    async def request(worker):
        async with session.lock(f"order/{worker}", wait=20):
            pass

    return request


def kazoo(addresses):
    client = KazooClient(joined(addresses), randomize_hosts=False)
    client.start()
    return lambda worker: client.create(f"/{worker}-", ephemeral=True, sequence=True)


def sql(addresses):
    discovery.discovery_for.cache_clear()  # as in another process

    @cache
    def connection(worker):
        return comitia.sqlite.connect(f"comitia://{joined(addresses)}", isolation_level=None)

    connection(None).execute("CREATE TABLE IF NOT EXISTS orders (worker)")
    return lambda worker: connection(worker).execute("INSERT INTO orders VALUES (?)", [worker])


ROWS = {
    "sentinel": Row(sentinel, "redis", 5),
    "locks": Row(partial(locks, "comitia"), "redis", 2),
    "locks_on_etcd": Row(partial(locks, "etcd"), "etcd", 2),
    "locks_on_zookeeper": Row(partial(locks, "zookeeper"), "zookeeper", 3),
    "kazoo": Row(kazoo, "zookeeper", 10 / 3),
    "sql": Row(sql, "sql", channel.PROBE_S),
}
