"""Recognises a server's dialect, and checks a group of servers without changing anything."""

from __future__ import annotations

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import PurePosixPath

from comitia.failover.planning.observation import Observation, Survey
from comitia.failover.planning.planner import Planner
from comitia.failover.planning.topology import Policy, Topology
from comitia.failover.servers.connection import Connection, ConnectionLost, Login, Row, ServerError
from comitia.failover.servers.dialect import Dialect
from comitia.failover.servers.mariadb import MariaDb
from comitia.failover.servers.mysql import MySql
from comitia.failover.servers.observer import Finding
from comitia.system.addresses import Address

TIMEOUT_S = 10.0
MIN_FREE_PERCENT = 10


def dialect_of(connection: Connection, servers: Mapping[str, Address]) -> Dialect:
    """Return the session for the kind of server at the other end of the open `connection`."""
    version = connection.value("SELECT @@version")
    mariadb = "MariaDB" in version
    if tuple(map(int, version.split(".")[:2])) < ((10, 11) if mariadb else (8, 4)):
        raise ServerError(0, f"its version {version} is older than MariaDB 10.11 and MySQL 8.4")
    return (MariaDb if mariadb else MySql)(connection, servers)


def check_servers(servers: Mapping[str, Address], login: Login) -> dict[str, list[Finding]]:
    """Log in to every server, and return what each lacks for a failover without loss."""

    def inspect(name: str) -> tuple[Dialect, Observation] | Finding:
        try:
            with Connection(servers[name], login, TIMEOUT_S) as connection:
                dialect = dialect_of(connection, servers)
                found = dialect.observe(name)
                places = (dialect.variables[each] for each in ("datadir", "log_bin_basename"))
                dialect.findings += check_space(dialect.disks(), list(filter(None, places)))
                return dialect, found
        except (ConnectionLost, ServerError) as error:
            return Finding(f"{login.user} cannot inspect it at {servers[name]}: {error}", "")

    with ThreadPoolExecutor(len(servers)) as threads:
        results = dict(zip(servers, threads.map(inspect, servers), strict=True))
    findings: dict[str, list[Finding]] = {}
    seen: dict[str, Observation] = {}
    ids: dict[str, str] = {}
    for name, result in results.items():
        if isinstance(result, Finding):
            findings[name] = [result]
            continue
        dialect, seen[name] = result
        findings[name] = list(dialect.findings)
        if (other := ids.setdefault(dialect.variables["server_id"], name)) != name:
            findings[name].append(Finding(f"it has the server_id of {other}", "server_id = ..."))
    if len(seen) == len(servers):
        _check_replication(seen, findings)
    return findings


def check_space(disks: list[Row], paths: list[str]) -> list[Finding]:
    """Return a finding for each of the `disks` that holds one of `paths` and is nearly full."""
    texts = set()
    for path in map(PurePosixPath, paths):
        above = [disk for disk in disks if path.is_relative_to(disk["path"])]
        disk = max(above, key=lambda disk: len(disk["path"]), default=None)
        if disk and 100 * disk["available"] < MIN_FREE_PERCENT * disk["total"]:
            texts.add(f"only {disk['available'] // 1024} MiB are free on {disk['path']}")
    return [Finding(text, "", blocking=False) for text in sorted(texts)]


def _check_replication(seen: dict[str, Observation], findings: dict[str, list[Finding]]) -> None:
    survey, policy = Survey(now_ms=0, seen=seen), Policy(servers=tuple(seen))
    plan = Planner(Topology(), survey, policy).plan()
    if plan.decision is None:
        findings[policy.servers[0]].append(Finding(plan.obstacle, ""))
        return
    planner = Planner(plan.decision.topology, survey, policy)
    for name in planner.replicas:
        flaw = planner.flaw(name)
        if flaw and all(each.text != flaw for each in findings[name]):
            findings[name].append(Finding(f"it can never be promoted: {flaw}", ""))
