"""Measures three members that serve CouchDB's API, beside three nodes of CouchDB.

    python benchmarks/couchdb.py [--seconds 5] [--feeds 2000] [--documents 20000] [--only-views]

CouchDB is left out unless conda-forge's `couchdb` is on PATH.  Documents have 100 bytes; 64 clients
write and read them singly, and 8 replicate them in batches of 100.  At last, one write wakes all
long polls of one member.

For views, the time of indexing runs from the write of the design document until every member has
answered a query.  Then 8 clients send each kind of query.  The processor time of a query is that of
all servers' processes.
"""

from __future__ import annotations

import asyncio
import json
import os
import resource
import shutil
import sys
import tempfile
import time
from argparse import Namespace
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random
from typing import Any
from urllib.parse import urlencode

from harness import argument_parser, cpu_seconds, loopback

from comitia.clients.couchdb import CouchClient
from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.system.ports import free_ports
from comitia.system.process_usage import process_tree

BODY = {"text": "x" * 100}
CUSTOMERS = 1000
MAP = "function (doc) { emit([doc.customer, doc.item], doc.price); }"
REDUCTIONS = {"_sum": "_sum", "JavaScript": "function (keys, values) { return sum(values); }"}
rng = Random(1)


def connect(port: int) -> CouchClient:
    return CouchClient(lambda: [loopback(port)], rng, timeout_s=100)


def name() -> str:
    return rng.randbytes(16).hex()


async def rate(
    ports: list[int], clients: int, seconds: float, step: Callable[[CouchClient], Awaitable[int]]
) -> float:
    """Return the documents per second that `clients` handle by repeating `step`."""

    async def repeat(client: CouchClient) -> int:
        done = 0
        while time.monotonic() < start_s + seconds:
            done += await step(client)
        client.disconnect()
        return done

    start_s = time.monotonic()
    counts = await asyncio.gather(*(repeat(connect(ports[n % 3])) for n in range(clients)))
    return sum(counts) / (time.monotonic() - start_s)


async def measure(server: str, ports: list[int], seconds: float, feeds: int) -> None:
    ids = []

    async def put(client: CouchClient) -> int:
        await client.request("PUT", f"/bench/{(id := name())}", BODY, (201, 202))
        ids.append(id)
        return 1

    async def get(client: CouchClient) -> int:
        await client.request("GET", f"/bench/{rng.choice(ids)}")
        return 1

    async def replicate(client: CouchClient) -> int:
        docs = [{"_id": name(), "_rev": f"1-{name()}"} | BODY for _ in range(100)]
        await client.request("POST", "/bench/_bulk_docs", {"docs": docs, "new_edits": False})
        return len(docs)

    for step, clients in (put, 64), (get, 64), (replicate, 8):
        found = await rate(ports, clients, seconds, step)
        print(f"{server}: {step.__name__}: {found:,.0f} documents/s", flush=True)
    if feeds:
        writer, readers = connect(ports[0]), [connect(ports[0]) for _ in range(feeds)]
        for reader in readers:
            _, info = await reader.request("GET", "/bench")
        path = f"/bench/_changes?feed=longpoll&since={info['update_seq']}"
        polls = asyncio.gather(*(reader.request("GET", path) for reader in readers))
        await asyncio.sleep(seconds)
        start_s = time.monotonic()
        await put(writer)
        assert all(len(feed["results"]) == 1 for _, feed in await polls)
        print(f"{server}: {feeds:,} feeds have a change after {time.monotonic() - start_s:.2f} s")
        for client in (writer, *readers):
            client.disconnect()


def customer() -> str:
    return f"customer{rng.randrange(CUSTOMERS)}"


def order() -> dict[str, Any]:
    return {"customer": customer(), "item": name(), "price": rng.randrange(100)} | BODY


async def query(client: CouchClient, reduction: str, **options: Any) -> list[Any]:
    parameters = urlencode({option: json.dumps(value) for option, value in options.items()})
    _, answer = await client.request("GET", f"/orders/_design/by{reduction}/_view/v?{parameters}")
    return answer["rows"]


async def measure_indexing(server: str, ports: list[int], admin: Any, documents: int) -> None:
    clients, orders = [*map(connect, ports)], [order() for _ in range(documents)]
    for start in range(0, documents, 1000):
        batch = {"docs": orders[start : start + 1000]}
        await clients[0].request("POST", "/orders/_bulk_docs?w=3", batch)
    total = [{"key": None, "value": sum(each["price"] for each in orders)}]
    for reduction, source in REDUCTIONS.items():
        start_s, design = time.monotonic(), {"views": {"v": {"map": MAP, "reduce": source}}}
        admin.ok("PUT", f"/orders/_design/by{reduction}?w=3", design)
        assert await asyncio.gather(*(query(each, reduction) for each in clients)) == [total] * 3
        found = documents / (time.monotonic() - start_s)
        print(f"{server}: indexing with {reduction}: {found:,.0f} documents/s", flush=True)
        while admin.get("/_active_tasks"):  # a copy that no query has waited for
            await asyncio.sleep(0.1)
        for client in clients:
            client.disconnect()


def servers_cpu_seconds() -> float:
    return sum(map(cpu_seconds, process_tree(os.getpid())[1:]))


async def measure_queries(server: str, ports: list[int], seconds: float) -> None:
    def querying(reduction: str, **options: Any) -> Callable[[CouchClient], Awaitable[int]]:
        async def step(client: CouchClient) -> int:
            await query(client, reduction, startkey=[customer()], **options)
            return 1

        return step

    async def write_and_query(client: CouchClient) -> int:
        await client.request("POST", "/orders", order(), (201, 202))
        return await querying("_sum")(client)

    steps = {
        "20 rows": querying("_sum", reduce=False, limit=20),
        "20 rows with documents": querying("_sum", reduce=False, limit=20, include_docs=True),
        "1,000 rows": querying("_sum", reduce=False, limit=1000),
        "20 groups": querying("_sum", group_level=1, limit=20),
        "a range with _sum": querying("_sum"),
        "a range with JavaScript": querying("JavaScript"),
        "a write, then a range with _sum": write_and_query,
    }
    for label, step in steps.items():
        start_s, used_s = time.monotonic(), servers_cpu_seconds()
        found = await rate(ports, 8, seconds, step)
        cost_ms = 1000 * (servers_cpu_seconds() - used_s) / (found * (time.monotonic() - start_s))
        print(f"{server}: {label}: {found:,.0f} queries/s, {cost_ms:.1f} ms each", flush=True)


async def measure_all(server: str, nodes: list[Any], arguments: Namespace, feeds: int) -> None:
    ports = [node.port for node in nodes]
    await measure_indexing(server, ports, nodes[0], arguments.documents)
    await measure_queries(server, ports, arguments.seconds)
    if not arguments.only_views:
        await measure(server, ports, arguments.seconds, feeds)


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--feeds", type=int, default=2000)
    parser.add_argument("--documents", type=int, default=20_000)
    parser.add_argument("--only-views", action="store_true")
    arguments = parser.parse_args()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most, arguments.feeds + 5000), most))
    sys.path.append(str(Path(__file__).parents[1] / "tests/support"))
    from couch_cluster import Client, real_couchdb
    from timeouts import wait

    with tempfile.TemporaryDirectory() as data:
        ports, cluster = free_ports(3), LocalCluster(Path(data, "comitia"), Ports.free(3))
        cluster.doors, cluster.door = {"couchdb": 0}, lambda _, id: ports[id - 1]
        try:
            cluster.start_all()
            list(cluster.wait_until_served())
            wait(lambda: Client(ports[0], None)("PUT", "/bench").status in (201, 412), "a database")
            for port in ports:
                wait(lambda port=port: Client(port, None)("GET", "/bench").status == 200, "a read")
            members = [Client(port, None) for port in ports]
            members[0].ok("PUT", "/orders")
            asyncio.run(measure_all("Comitia", members, arguments, arguments.feeds))
        finally:
            cluster.stop()
        if shutil.which("couchdb"):
            with real_couchdb(Path(data), 3) as nodes:
                for database in ("/bench", "/orders"):
                    nodes[0].ok("PUT", database)
                    nodes[0].ok("PUT", f"{database}/_security", {})
                asyncio.run(measure_all("CouchDB", nodes, arguments, 0))


if __name__ == "__main__":
    main()
