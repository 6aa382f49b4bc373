"""Measures three members that serve CouchDB's API, beside three nodes of CouchDB.

    python benchmarks/couchdb.py [--seconds 5] [--feeds 2000]

CouchDB is left out unless conda-forge's `couchdb` is on PATH.  Documents have 100 bytes; 64 clients
write and read them singly, and 8 replicate them in batches of 100.  At last, one write wakes all
long polls of one member.
"""

from __future__ import annotations

import asyncio
import resource
import shutil
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random

from harness import argument_parser, loopback

from comitia.clients.couchdb import CouchClient
from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.system.ports import free_ports

BODY = {"text": "x" * 100}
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


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--feeds", type=int, default=2000)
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
            asyncio.run(measure("Comitia", ports, arguments.seconds, arguments.feeds))
        finally:
            cluster.stop()
        if shutil.which("couchdb"):
            with real_couchdb(Path(data), 3) as nodes:
                nodes[0].ok("PUT", "/bench")
                nodes[0].ok("PUT", "/bench/_security", {})
                asyncio.run(measure("CouchDB", [each.port for each in nodes], arguments.seconds, 0))


if __name__ == "__main__":
    main()
