"""Chooses the service for each protocol: the only place that decides it."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any, Literal, NamedTuple

from comitia import protocols
from comitia.frontends.redis import RedisFrontend
from comitia.kernel import Protocol, Replica
from comitia.machines import quota_baseline
from comitia.machines.multiplexer import Multiplexer
from comitia.machines.redis import Redis
from comitia.machines.state_machine import StateMachine
from comitia.node.config import TIMEOUT_MS
from comitia.service.command_stats import MultiplexedNaming
from comitia.service.machine_backend import MachineBackend
from comitia.service.replicated import ReplicatedService
from comitia.service.server import Frontend

Reads = Literal["lease", "index", "stale"]
REGISTERS = ("abd", "caspaxos")


class FrontendSpec(NamedTuple):
    """A front door beside the Redis port, and its machine, which shares the log."""

    machine: Callable[[], StateMachine]
    door: Callable[[MachineBackend, Any], Frontend]
    """Makes the door from the backend for its commands and from the machine."""
    needs: int
    """The feature level that introduced them: members below it have no such machine."""


def _zookeeper_machine() -> StateMachine:
    from comitia.machines.zookeeper.machine import ZooKeeper

    return ZooKeeper()


def _zookeeper_door(backend: MachineBackend, machine: Any) -> Frontend:
    from comitia.frontends.zookeeper import listener as door

    return door.Door(backend, machine)


def _etcd_machine() -> StateMachine:
    from comitia.machines.etcd.machine import Etcd

    return Etcd()


def _etcd_door(backend: MachineBackend, machine: Any) -> Frontend:
    from comitia.frontends.etcd.listener import EtcdDoor

    return EtcdDoor(backend, machine)


FRONTENDS: dict[str, FrontendSpec] = {
    "zookeeper": FrontendSpec(_zookeeper_machine, _zookeeper_door, needs=2),
    "etcd": FrontendSpec(_etcd_machine, _etcd_door, needs=2),
}
"""By name, as in the configuration and the log."""


def secondary_machines() -> dict[bytes, Callable[[], StateMachine]]:
    """Return what makes each machine that shares a log with the databases, by its name there."""
    doors = {name.encode(): each.machine for name, each in FRONTENDS.items()}
    return doors | {quota_baseline.NAME: quota_baseline.QuotaBaseline}


def server_factory(
    protocol: Protocol, reads: Reads = "lease", timeout_ms: int = TIMEOUT_MS
) -> tuple[Protocol, Callable[[], RedisFrontend]]:
    """Return `protocol` in the form that a host needs, and the function that makes its Redis
    service.

    A command that the cluster does not answer in `timeout_ms` is given up.

    Raises LookupError if the protocol cannot serve clients.
    """
    # Every node starts here, so the code for other protocols is imported only for them.
    if protocol.name == "abd":
        from comitia.frontends.redis.leaderless_commands import AbdRegisters

        return protocol, lambda: RedisFrontend.of_registers(AbdRegisters(), timeout_ms)
    if protocol.name == "caspaxos":
        from comitia.frontends.redis.leaderless_commands import CasPaxosRegisters, redis_cell

        made = replace(protocol, make=partial(protocol.make, transition=redis_cell))
        return made, lambda: RedisFrontend.of_registers(CasPaxosRegisters(), timeout_ms)
    if not keeps_log(protocol):
        raise LookupError(
            f"{protocol.name} serves no clients: its nodes keep no log, as a `kernel.Replica` "
            "does, and no registers; "
            f"those that do: {', '.join(servable_protocols())}"
        )
    if protocol.keys is not None:
        from comitia.bft import Answering, may_ask
        from comitia.bft.messages import LEVEL

        protocol = replace(protocol, make=partial(protocol.make, permits=may_ask))
        # A member that may lie must not decide that a session has ended.
        machine = partial(Redis, LEVEL, timed=False)
        return protocol, lambda: RedisFrontend(Answering(machine(), reads, timeout_ms))
    return protocol, lambda: _of_log(reads, timeout_ms)


def _of_log(reads: Reads, timeout_ms: int) -> RedisFrontend:
    """Return the front of a log with the databases, and a machine for each further door."""
    if not FRONTENDS:
        return RedisFrontend.of_log(reads, timeout_ms)
    machine = Multiplexer(Redis(), secondary_machines())
    service = ReplicatedService(machine, reads, timeout_ms)
    front = RedisFrontend(service)
    service.measures.vocabulary = MultiplexedNaming(service.measures.vocabulary, machine.others)
    for name, each in FRONTENDS.items():
        quota = front.quotas.by_name.get(name) if front.quotas else None
        behind = MachineBackend(service, name.encode(), each.needs, front, quota)
        front.doors[name] = each.door(behind, machine.others[name.encode()])
    return front


def further_doors(protocol: Protocol) -> tuple[str, ...]:
    """Return the names of the doors that members of `protocol` open beside the Redis port."""
    return tuple(FRONTENDS) if keeps_log(protocol) and protocol.keys is None else ()


def min_cluster_size(protocol: Protocol) -> int:
    """Return the fewest members that tolerate the failure of one, or its lies if they may lie."""
    lies = protocol.lies
    return 3 if lies is None else next(n for n in itertools.count(3) if lies.borne(n))


def keeps_log(protocol: Protocol) -> bool:
    """Return whether members of `protocol` replicate a log, and so any machine, on a network."""
    try:
        return isinstance(protocol.make(1, (1, 2, 3)), Replica)
    except ValueError:  # impossible with three members: a theoretical problem, no service
        return False


def servable_protocols() -> tuple[str, ...]:
    """Return the names of the protocols that serve clients: Raft first, and logs before others."""
    logs = [name for name in protocols.names() if keeps_log(protocols.load(name))]
    return (*sorted(logs, key=lambda name: (name != "raft", name)), *REGISTERS[::-1])
