"""The service of a replica with an object: it also votes for the version of its class."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Literal

import msgspec

from comitia.bft.agreed_time import AgreedTimeMultiplexer
from comitia.bft.messages import digest
from comitia.bft.objects.calls import APPLICATION, DETERMINISM_ADVICE
from comitia.bft.objects.diagnosis import Diagnosis
from comitia.bft.objects.equal_code import equal_settings
from comitia.bft.objects.impure_calls import impure_calls
from comitia.bft.objects.machine import BftObjectMachine, OpaqueObjectMachine, log
from comitia.bft.replica_redis import SimpleRedis
from comitia.bft.replica_service import ReplicaService
from comitia.kernel import NodeId, Propose, Record, Request, Slot
from comitia.machines.multiplexer import Multiplexer
from comitia.machines.reply import Reply
from comitia.machines.state_machine import Command, OnReplies, StateMachine
from comitia.node.application_interface import HostAPI
from comitia.node.clocks import elapsed_ms
from comitia.protocols.pbft import PbftReplica
from comitia.protocols.pbft.state import VOTE_PREFIX, Permits, decode_canonical
from comitia.system import seams

VERSION_PREFIX = VOTE_PREFIX + b"\xc1version"
REVOTE_MS = 2000


class VersionVote(Record):
    """A replica says which code it runs: see `BftObjectMachine.count_vote`."""

    replica: NodeId
    version: int
    initial: bytes
    """The initial object; empty once the cluster has one."""
    members: tuple[NodeId, ...]
    """The replicas check this before they order the vote; the state machine knows no members."""


def _decode_vote(operation: bytes) -> VersionVote | None:
    return decode_canonical(operation, VERSION_PREFIX, VersionVote)


def with_opaque_object(primary: StateMachine) -> Multiplexer:
    """Return a state machine that loads the snapshots of any PBFT cluster."""
    return Multiplexer(primary, {APPLICATION: OpaqueObjectMachine})


class ObjectMultiplexer(AgreedTimeMultiplexer):
    """The object, keys and locks; their limits hold for a request, however it mixes them."""

    def __init__(self, keys: SimpleRedis, make: Callable[[], Any]) -> None:
        super().__init__(keys, {APPLICATION: partial(BftObjectMachine, make)})
        machine = self.machine(APPLICATION)
        assert isinstance(machine, BftObjectMachine)
        self._keys, self.object_machine = keys, machine
        machine.feature_level = lambda: self.level

    def apply(
        self,
        commands: Sequence[Command],
        time_ms: int = 0,
        origin: int = 0,
        told: OnReplies | None = None,
    ) -> list[Reply]:
        self.object_machine.begin_request()
        self._keys.begin_request(filter(self.is_for_primary, commands), origin)
        return super().apply(commands, time_ms, origin, told)

    def read(
        self, commands: Sequence[Command], now_ms: int = 0, told: OnReplies | None = None
    ) -> list[Reply]:
        self._keys.begin_request((), 0)
        return super().read(commands, now_ms, told)


class ObjectService(ReplicaService):
    """Runs the object that `make()` returns beside `primary`, which has keys and locks."""

    def __init__(
        self,
        primary: SimpleRedis,
        make: Callable[[], Any],
        reads: Literal["lease", "index", "stale"],
        deadline_ms: int,
    ) -> None:
        self._multiplexer = ObjectMultiplexer(primary, make)
        super().__init__(self._multiplexer, reads, deadline_ms)
        self._object = self._multiplexer.object_machine
        self._next_vote_ms = 0
        self._diagnosis = Diagnosis(make, self._object)
        self.equal_settings = equal_settings(self._object.kind)

    def attach(self, host: HostAPI) -> None:
        super().attach(host)
        self._replica.permits = partial(self._permits, self._replica.permits)
        for method, source in impure_calls(self._object.kind):
            log.warning(f"{method} uses {source}, which is not deterministic: {DETERMINISM_ADVICE}")

    @property
    def _replica(self) -> PbftReplica:
        assert isinstance(self.host.node, PbftReplica)
        return self.host.node

    @property
    def _members(self) -> tuple[NodeId, ...]:
        return tuple(sorted(self._replica.members))

    def diagnosis(self) -> str:
        return self._diagnosis.finding

    def _permits(self, otherwise: Permits, signer: NodeId, operation: bytes) -> bool:
        vote = _decode_vote(operation)
        if vote is None:
            return otherwise(signer, operation)
        return vote.replica == signer and vote.members == self._members and vote.version > 0

    def requests(self) -> list[Request]:
        requests = super().requests()
        if self.member and seams.simulator is None:
            self._diagnosis.poll(self._replica)
        if self.member and elapsed_ms() >= self._next_vote_ms and self._must_vote():
            self._next_vote_ms = elapsed_ms() + REVOTE_MS
            machine = self._object
            initial = b"" if machine.header.version else machine.initial
            vote = VersionVote(self.member, machine.own_version, initial, self._members)
            requests.append(Propose(VERSION_PREFIX + msgspec.msgpack.encode(vote)))
        return requests

    def _must_vote(self) -> bool:
        machine, header = self._object, self._object.header
        recorded = header.votes.get(self.member, (header.version, b""))
        if not header.version:
            is_due = recorded != (machine.own_version, digest(machine.initial))
        elif recorded[0] != machine.own_version:
            is_due = True
        else:  # the last replica with old code may have been removed
            is_due = machine.common_version(self._members) > header.version
        return is_due and not any(
            request.client == self.member and request.operation.startswith(VERSION_PREFIX)
            for _, request in self._replica.waiting.values()
        )

    def apply(self, slot: Slot, value: bytes) -> None:
        super().apply(slot, value)
        if (vote := _decode_vote(value)) is not None:
            self._multiplexer.used.add(APPLICATION)
            self._object.apply((), self._multiplexer.time_ms)
            self._object.count_vote(vote.replica, vote.version, vote.initial, vote.members)
