"""One cluster with its faults and its clients, for a limited time, followed by an examination."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import islice
from math import inf
from pathlib import Path
from random import Random
from typing import Any

import msgspec

from comitia.clients.admin import call
from comitia.clients.errors import IndeterminateOutcome, RequestRefused, UnexpectedReply
from comitia.clients.redis import RedisClient
from comitia.clients.request_gate import RequestGate
from comitia.history import Register, check, operations, to_json_lines
from comitia.node.config import OFF
from comitia.ops.local_cluster import LocalCluster
from comitia.ops.temporary_cluster import temporary_cluster
from comitia.system.addresses import Address
from comitia.system.ports import free_block
from comitia.torture import lock_history
from comitia.torture.clients import (
    ClientPool,
    CounterClient,
    LargeValueClient,
    RedisLockClient,
    RedisLockHolders,
    RegisterClient,
    WorkloadClient,
    WorkloadResults,
)
from comitia.torture.etcd import clients as etcd
from comitia.torture.etcd import history_check
from comitia.torture.faults import FAULTS, RECOVERY_TIMEOUT_S, FaultInjector, RecoveryTimeout
from comitia.torture.partition_proxy import PartitionProxy
from comitia.torture.user_program import ProgramRunner
from comitia.torture.zookeeper import clients as zookeeper

CHECK_TIMEOUT_S = 120.0
CONVERGENCE_TIMEOUT_S = 60.0
MAX_VIOLATIONS = 10
"""A judge names at most this many wrong answers: one fault often causes hundreds."""


class TorturePlan(msgspec.Struct, kw_only=True, frozen=True):
    """The settings of a run."""

    protocol: str
    nodes: int
    seconds: float
    seed: int
    faults: tuple[str, ...]
    """The names of the faults; all possible ones, if none is given."""
    data: Path
    door: str = "redis"
    """The front door that the clients use."""
    pause_ms: int = 50
    """Clients wait up to this long between two commands."""
    options: str = ""
    """Options of the protocol."""
    slack: float = 1.0
    """How many times as long as on a quiet machine every step may take."""
    at_leader: bool = False
    """Every fault of one member hits the leader; otherwise half of them do so on purpose."""
    program: tuple[str, ...] = ()
    """A program that is the cluster's only client, if there is one."""


class TortureReport(msgspec.Struct, kw_only=True):
    """The outcome of a run."""

    protocol: str
    door: str
    seed: int
    seconds: float
    faults: dict[str, int]
    answered: int
    refused: int
    unknown: int
    holders: int
    """The number of times that a lock or an election of ZooKeeper or etcd was won."""
    exit_codes: list[int]
    """How each run of the plan's program has ended."""
    wrong: list[str]
    data: str


class TortureWorkload:
    """The clients of one front door, and the judges of what they have heard."""

    def __init__(self, plan: TorturePlan, targets: Callable[[], Sequence[Address]]) -> None:
        """The front door listens at `targets`."""
        self._plan = plan
        self.findings, self.gate = WorkloadResults(), RequestGate()
        self._ledgers: etcd.Histories = {}
        cast = ClientPool(plan.seed, plan.pause_ms / 1000, self.findings)
        if plan.door == "zookeeper":
            zookeeper.add_clients(cast, targets, self.gate)
        elif plan.door == "etcd":
            etcd.add_clients(cast, targets, self.gate, self._ledgers)
        else:
            connection = partial(RedisClient, targets)
            cast.add(6, RegisterClient, connection)
            if plan.protocol != "abd":  # a protocol that only reads and writes
                cast.add(3, CounterClient, connection)
                cast.add(4, RedisLockClient, connection, RedisLockHolders())
            cast.add(2, LargeValueClient, connection)
        self.clients = cast.clients

    async def attend(self, show: Awaitable[None]) -> None:
        """Let the clients ask until `show` is over, and then look at what is left."""
        ending = asyncio.Event()
        asked = [asyncio.create_task(client.run(ending.is_set)) for client in self.clients]
        try:
            try:
                await show
            finally:
                ending.set()
                await asyncio.gather(*asked)
            await _final_checks(self.clients, self.findings, self._plan.slack * RECOVERY_TIMEOUT_S)
        finally:
            for client in self.clients:
                client.connection.disconnect()

    def judge(self) -> None:
        """Check whether every client was served correctly, and write the histories down."""
        data, findings = self._plan.data, self.findings
        events = findings.recorder.events
        (data / "history.jsonl").write_text("".join(f"{e}\n" for e in to_json_lines(events)))
        end_s = time.monotonic() + CHECK_TIMEOUT_S
        verdict = check(operations(events), Register(), expired=lambda: time.monotonic() > end_s)
        if not verdict:
            findings.wrong.append(str(verdict))
        if findings.tenures:
            (data / "tenures.json").write_bytes(msgspec.json.encode(findings.tenures))
            findings.wrong += islice(lock_history.find_violations(findings.tenures), MAX_VIOLATIONS)
        for epoch, each in self._ledgers.items():
            each.restored_s = [*self.gate.closed_s, inf][epoch]
            (data / f"ledger-{epoch}.json").write_bytes(msgspec.json.encode(each))
            findings.wrong += islice(history_check.find_violations(each), MAX_VIOLATIONS)


async def torture(plan: TorturePlan, tell: Callable[[str], None]) -> TortureReport:
    """Run `plan`; failures that it finds are in the report.  Raises NodeFailed, OSError."""
    cluster = temporary_cluster(plan.data, plan.protocol, {"options": plan.options}, plan.nodes)
    relay = PartitionProxy({id: ports.peer for id, ports in cluster.ports.items()})
    await relay.start()
    if cluster.gateway is None:  # otherwise nodes speak TLS, and a relay cannot tell who dials
        cluster.relayed = dict(relay.ports)
    if plan.door != "redis":
        cluster.settings["redis"] = OFF
        cluster.doors[plan.door] = free_block(range(len(cluster.ids)))
    began_s = time.monotonic()

    def targets() -> Sequence[Address]:
        if plan.door == "redis":
            return cluster.addresses(cluster.ids)
        return [Address("127.0.0.1", cluster.door(plan.door, id)) for id in cluster.ids]

    async def show() -> None:
        deadline_s = time.monotonic() + plan.slack * RECOVERY_TIMEOUT_S
        while plan.door != "redis" and not findings.tenures:  # the first fault meets a holder
            if time.monotonic() > deadline_s:
                raise RecoveryTimeout("no client gets a lock, although there was no fault")
            await asyncio.sleep(0.1)
        until_s = time.monotonic() + plan.seconds
        await break_until(lambda: time.monotonic() > until_s)

    async def break_until(over: Callable[[], bool]) -> None:
        names = [name for name in faults.possible if name in (plan.faults or FAULTS)]
        await faults.run(names, over)
        tell(f"{plan.protocol}: all faults are over; looking at what is left")

    audience, guest = TortureWorkload(plan, targets), ProgramRunner(plan.program, targets)
    findings = audience.findings
    gate = None if plan.door == "redis" or plan.program else audience.gate
    rng = Random(f"{plan.seed} faults")
    faults = FaultInjector(cluster, relay, rng, plan.slack, gate, at_leader=plan.at_leader)
    try:
        cluster.start_all()
        if cluster.gateway is not None:
            await asyncio.to_thread(cluster.gateway.start)
        await faults.whole("its start")
        served = plan.program[0] if plan.program else f"{len(audience.clients)} clients"
        tell(f"{plan.protocol}: {len(cluster.ids)} nodes serve {served}")
        if plan.program:
            await asyncio.to_thread(list, cluster.wait_until_served())
            await guest.attend(plan.seconds, break_until)
            findings.wrong += [f"{served} ended with code {c}" for c in guest.exit_codes if c]
        else:
            await audience.attend(show())
        await _check_convergence(cluster, findings, plan.slack * CONVERGENCE_TIMEOUT_S)
    except RecoveryTimeout as error:
        findings.wrong.append(str(error))
    finally:
        await asyncio.to_thread(cluster.stop)
        await relay.close()
    await asyncio.to_thread(audience.judge)
    (plan.data / "faults").write_text("\n".join(faults.notes) + "\n")
    return TortureReport(
        protocol=plan.protocol,
        door=plan.door,
        seed=plan.seed,
        seconds=round(time.monotonic() - began_s, 1),
        faults=faults.counts,
        answered=findings.answered,
        refused=findings.refused,
        unknown=findings.unknown,
        holders=len({(each.name, each.token) for each in findings.tenures}),
        exit_codes=guest.exit_codes,
        wrong=[*faults.wrong, *findings.wrong],
        data=str(plan.data),
    )


async def _final_checks(
    clients: Sequence[WorkloadClient[Any]], findings: WorkloadResults, within_s: float
) -> None:
    for client in clients:
        deadline_s = time.monotonic() + within_s
        while True:
            try:
                await client.settle()
                break
            except (RequestRefused, IndeterminateOutcome) as error:
                if isinstance(error, UnexpectedReply) or time.monotonic() > deadline_s:
                    findings.wrong.append(f"after all faults: {error}")
                    break
                await asyncio.sleep(0.2)


async def _check_convergence(
    cluster: LocalCluster, findings: WorkloadResults, within_s: float
) -> None:
    """Check that members that have applied the same log hold the same data."""
    if not any((status := cluster.status(id)) and status.led for id in cluster.ids):
        return
    deadline_s = time.monotonic() + within_s
    while time.monotonic() < deadline_s:
        found = {}
        for id in cluster.ids:
            _, answer = await asyncio.to_thread(call, "GET", cluster.http(id), "/digest")
            found[id] = (answer["applied"], answer["digest"])
        if len({slot for slot, _ in found.values()}) == 1:
            if len(set(found.values())) > 1:
                findings.wrong.append(f"replicas that have applied the same differ: {found}")
            return
        await asyncio.sleep(0.5)
    findings.wrong.append(f"members do not come to have applied the same: {found}")
