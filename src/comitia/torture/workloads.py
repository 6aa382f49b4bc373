"""The list of workloads, which `comitia torture` and the cluster simulator both run.

A workload is a module with a function `add_clients(pool, targets, gate)`.  Its clients check
replies as they arrive, and once more after the last fault; a check of a whole history goes into
`pool.checks`.  A workload also runs in the simulator if it reads `comitia.system.time`, draws from
its client's `rng`, and connects with `open_stream`.
"""

from __future__ import annotations

from typing import NamedTuple


class WorkloadSpec(NamedTuple):
    """Where a workload is defined, and what it needs of the cluster."""

    module: str
    frontend: str
    """The front end to which the clients connect."""
    survives_restore: bool = False
    """Whether the clients obey the `RequestGate`, so that the cluster may be restored meanwhile."""


WORKLOADS: dict[str, WorkloadSpec] = {
    "redis": WorkloadSpec("comitia.torture.redis_clients", "redis"),
    "zookeeper": WorkloadSpec("comitia.torture.zookeeper.clients", "zookeeper", True),
    "etcd": WorkloadSpec("comitia.torture.etcd.clients", "etcd", True),
    "sql": WorkloadSpec("comitia.torture.sql_clients", "sql"),
    "couchdb": WorkloadSpec("comitia.torture.couchdb_clients", "couchdb"),
    "locks": WorkloadSpec("comitia.torture.coordination_clients", "redis"),
}
"""All workloads, by the name that `--door` takes."""
