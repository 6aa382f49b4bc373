"""Runs three servers and their controllers under faults, and counts the acknowledged writes."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from pathlib import Path
from random import Random

import msgspec

from comitia.failover.local.controllers import ControllerPorts, LocalControllers
from comitia.failover.local.servers import LocalServers
from comitia.failover.servers.connection import ConnectionLost, ServerError
from comitia.ops.errors import OperationError
from comitia.system.ports import free_ports
from comitia.torture.mysql.clients import Writers
from comitia.torture.mysql.faults import PARTITIONS, Faults
from comitia.torture.mysql.relay import Relays

TIMEOUT_S = 60.0
NAMES = ("db1", "db2", "db3")


class ServerTorturePlan(msgspec.Struct, kw_only=True):
    """What to do."""

    kind: str
    seconds: float
    seed: int
    faults: tuple[str, ...]
    data: Path
    at_primary: bool = False
    slack: float = 1.0


class ServerTortureReport(msgspec.Struct, kw_only=True):
    """What has happened."""

    kind: str
    seed: int
    data: str
    acknowledged: int = 0
    epochs: int = 0
    outages_s: dict[str, list[float]] = {}
    """For each fault, the longest time without a write each time that it was inflicted."""
    wrong: list[str] = []


def torture(plan: ServerTorturePlan, say: Callable[[str], None]) -> ServerTortureReport:
    """Inflict one fault after the other.  Raises OperationError if the servers do not start."""
    report = ServerTortureReport(kind=plan.kind, seed=plan.seed, data=str(plan.data))
    servers = LocalServers(plan.kind, plan.data, dict(zip(NAMES, free_ports(3), strict=True)))
    with contextlib.ExitStack() as stack:
        stack.callback(servers.stop)
        servers.start_all()
        relays = None
        if set(plan.faults) & set(PARTITIONS):
            relays = Relays(servers.addresses)
            stack.callback(relays.close)
        ports = ControllerPorts.free(3)
        controllers = LocalControllers(servers, ports, addresses=(relays or servers).addresses)
        stack.callback(controllers.stop)
        controllers.start_all()
        primary = controllers.await_health(TIMEOUT_S * plan.slack).topology.primary
        writers = Writers(servers, [each.proxy for each in ports.values()])
        stack.callback(writers.stop)
        writers.start(primary)
        faults = Faults(controllers, relays, writers, TIMEOUT_S * plan.slack)
        try:
            _run(plan, controllers, writers, faults, report, say)
        except (OperationError, ConnectionLost, ServerError) as error:
            report.wrong.append(str(error))
        report.acknowledged = len(writers.acknowledged)
    return report


def _run(
    plan: ServerTorturePlan,
    controllers: LocalControllers,
    writers: Writers,
    faults: Faults,
    report: ServerTortureReport,
    say: Callable[[str], None],
) -> None:
    rng, timeout_s = Random(plan.seed), TIMEOUT_S * plan.slack
    end_s, coming = time.monotonic() + plan.seconds, list[str]()
    faults.await_writes()
    while time.monotonic() < end_s:
        coming = coming or rng.sample(plan.faults, len(plan.faults))
        fault, topology = coming.pop(), controllers.await_health(timeout_s).topology
        replica = rng.choice([name for name in NAMES if name != topology.primary])
        at_primary = rng.random() < 0.7 or plan.at_primary or fault == "lag"
        victim, started_s = topology.primary if at_primary else replica, time.monotonic()
        faults.inflict(fault, victim, topology)
        faults.await_writes()
        outage_s = round(writers.longest_gap_s(started_s), 3)
        report.outages_s.setdefault(fault, []).append(outage_s)
        topology = controllers.await_health(timeout_s).topology
        report.epochs = topology.epoch
        role = "the primary" if at_primary else "a replica"
        say(f"{fault} {victim}, {role}: {outage_s:.2f} s without writes; epoch {topology.epoch}")
        if lost := writers.missing(topology.primary):
            report.wrong.append(f"{topology.primary} lacks {len(lost)} acknowledged writes")
            return
    writers.stop()
    for name in NAMES:
        faults.wait(lambda: not writers.missing(name), f"all writes on {name}")  # noqa: B023
