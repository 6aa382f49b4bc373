"""ZAB as bounded models: every order of messages, crashes and changes of leader.

Phase 0 may name any leader at any time without harm (DSN 2011, section 2: the oracle), and here it
does.  A timer may give any leader to a server that looks for one, and a server that has one may
lose it.  Pings and repeated messages are left out: a late message carries the same information.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from functools import partial
from typing import Any, ClassVar

from comitia.kernel import Map, Model, NodeId, Out, Propose, Timer, replace
from comitia.kernel.model import Nodes, ScriptedStep
from comitia.protocols.zab.messages import (
    AckE,
    CEpoch,
    NewEpoch,
    NewLeader,
    Snapshot,
    Txn,
    zxid_of,
)
from comitia.protocols.zab.options import Options
from comitia.protocols.zab.state import LEADING, LOOKING
from comitia.protocols.zab.zab import ZabServer

OPTIONS = Options(reads="index", trailing_txns=0)

ESTABLISHED = "a leader is established"
COMMITTED = "a value is committed"
HANDED_ON = "who lacked a transaction has it"
SUCCEEDED = "the second leader leads, and a value is committed"


class OracleServer(ZabServer):
    """A server of a model, without Fast Leader Election: phase 0 may name any of `leaders` as the
    leader.
    """

    leaders: tuple[NodeId, ...] = ()
    looked = 0
    """The number of times phase 0 began since this server started."""

    def look(self, out: Out) -> None:
        self.looked += 1
        self.leave_phase("no leader is known", out)
        self.role = LOOKING
        for leader in self.leaders:
            out.set_timer(str(leader), after=(1, 1))

    def on_timer(self, timer: Timer, out: Out) -> None:
        if timer.isdecimal():
            for leader in self.leaders:
                out.cancel_timer(str(leader))
            if int(timer) == self.id:
                self.lead(out)
            else:
                self.follow(int(timer), out)
        else:
            super().on_timer(timer, out)

    def on_quorum_timer(self, out: Out) -> None:
        """Step down and return to phase 0: in a model, a leader may do so at any time."""
        self.look(out)

    def on_ping_timer(self, out: Out) -> None:
        """Send nothing: this model loses no messages."""

    def begin_round(self, out: Out) -> None:
        """Measure no leases: a model has no clock."""

    def hear(self, out: Out) -> None:
        """Grant no lease, since a model has no clock; only keep the timer that detects silence."""
        out.set_timer("silence", after=(1, 1))

    def send_cepoch(self, out: Out) -> None:
        super().send_cepoch(out)
        out.cancel_timer("resend")


def broadcast(servers: int = 3, txns: int = 1, crashes: int = 0) -> Model:
    """n1 leads epoch 1, and clients send it proposals."""
    return model(
        dict.fromkeys(range(1, servers + 1), OracleServer),
        (1,),
        Model(
            nodes={},
            clients=tuple(((1, Propose(b"%d" % txn)),) for txn in range(txns)),
            crashes=crashes,
            sometimes={ESTABLISHED: established, COMMITTED: committed},
        ),
    )


def recovery(crashes: int = 0) -> Model:
    """n1 and n2 hold a delivered transaction of epoch 1 that n3 lacks; then n2 or n3 leads."""
    return model(
        {1: Survivor, 2: Survivor, 3: OracleServer},
        (2, 3),
        Model(
            nodes={}, crashes=crashes, sometimes={ESTABLISHED: established, HANDED_ON: handed_on}
        ),
    )


class InTurn(OracleServer):
    """A server of a model with a fixed order of leaders: its first election names server `first`,
    and its second election the next server.  Each leads the epoch that equals its id.

    After a crash, the election names the second of these leaders.
    """

    first = 1

    def look(self, out: Out) -> None:
        if self.incarnation > 1:
            self.looked = max(self.looked, 1)
        self.leaders = (self.first + self.looked,)
        super().look(out)


class Latecomer(InTurn):
    """A server that has missed epoch 1."""

    looked = 1


class Survivor(OracleServer):
    """A server that starts the model with one transaction, delivered in epoch 1 under n1."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        txn = Txn(zxid_of(1, 1), b"0")
        self.history = self.history.append((txn,))
        self.snapshot = Snapshot(1, txn.zxid, self.configuration)
        self.accepted_epoch, self.accepted_leader, self.current_epoch = 1, 1, 1


def past(nodes: Nodes) -> Iterator[ZabServer]:
    """Yield the states that the `Survivor` servers among `nodes` had after each phase of epoch 1,
    which ended before the model starts.
    """
    survivors = [node for node in nodes.values() if isinstance(node, Survivor)]
    earlier = [ZabServer(node.id, tuple(nodes), OPTIONS) for node in survivors]
    for phase in (("accepted_epoch", "accepted_leader"), ("current_epoch",), ("history",)):
        for server, survivor in zip(earlier, survivors, strict=True):
            for name in phase:
                setattr(server, name, getattr(survivor, name))
            yield server


class Second(InTurn):
    """A server that starts the model after epoch 1, so that its first election names n2."""

    first = 2


class Heir(Survivor, Second):
    """A server that starts the model after epoch 1, with a transaction delivered in that epoch."""


class EpochFirst(Second):
    """A server that writes its epoch, and only then the history of that epoch (ZOOKEEPER-4643)."""

    apart: ClassVar[tuple[tuple[str, ...], ...]] = (("current_epoch",),)


ESTABLISHED_1: tuple[ScriptedStep, ...] = (
    (1, "1"),
    (2, "1"),
    (1, CEpoch),
    (2, NewEpoch),
    (1, AckE, 1),
    (1, AckE, 2),
    (2, NewLeader),
)
"""The steps until n1 leads epoch 1 and n2 has its history, with the ACK-LDs still in flight."""


def epochs(txns: int = 1, crashes: int = 0) -> Model:
    """n1 leads epoch 1 and its clients propose, n2 leads epoch 2; any server may miss either."""
    return in_turn(dict.fromkeys((1, 2, 3), InTurn), txns, crashes)


def succession(txns: int = 1, crashes: int = 1) -> Model:
    """The model `epochs` from the moment when n1 leads; n3 has missed epoch 1.

    A crash may fall within a step.
    """
    servers = {1: InTurn, 2: InTurn, 3: Latecomer}
    return dataclasses.replace(in_turn(servers, txns, crashes), prologue=ESTABLISHED_1)


def relapse(crashes: int = 1) -> Model:
    """n1 and n2 delivered a transaction in epoch 1; n2 leads epoch 2, then n3, which lacked it."""
    return in_turn({1: Heir, 2: Heir, 3: Second}, 0, crashes)


def epoch_first(crashes: int = 1) -> Model:
    """Must fail: after a crash n3 has the epoch of n2 without its history, and is elected."""
    model = in_turn({1: Heir, 2: Heir, 3: EpochFirst}, 0, crashes)
    return dataclasses.replace(model, sometimes={}, breaks="PrimaryIntegrity")


def in_turn(servers: dict[NodeId, type[InTurn]], txns: int, crashes: int) -> Model:
    """Return a model in which `servers` go through two epochs."""
    voters = tuple(servers)
    last = servers[1].first + 1
    return Model(
        nodes={id: partial(server, id, voters, OPTIONS) for id, server in servers.items()},
        clients=tuple(((1, Propose(b"%d" % txn)),) for txn in range(txns)),
        within=lambda node: node.accepted_epoch <= last and node.looked <= 2,
        crashes=crashes,
        dead=dict.fromkeys(servers.values(), dead),
        sometimes={SUCCEEDED: partial(succeeded, last)},
    )


def dead(server: ZabServer) -> dict[str, Any]:
    """Return constant values for the attributes of `server` that cannot affect a model's behaviour,
    so that the model checker merges states that differ only in them.

    These attributes matter only to pings or flow control, or are left over from a leader's earlier
    phase.
    """
    values: dict[str, Any] = {
        "active": frozenset(),
        "active_before": frozenset(),
        "learners": Map(
            {peer: replace(learner, inflight=()) for peer, learner in server.learners.items()}
        ),
    }
    if server.epoch != 0:
        values["cepochs"] = Map()
    if server.discovered:
        values["acks_e"] = Map()
    if server.role != LEADING:
        values |= {"own_sent": 0, "initial": 0}
    return values


def model(
    servers: dict[NodeId, type[OracleServer]], leaders: tuple[NodeId, ...], of: Model
) -> Model:
    """Return a copy of the model `of` whose nodes are `servers`.  Each server chooses one of
    `leaders` once, and at most one new epoch begins.
    """
    voters = tuple(servers)

    def make(id: NodeId) -> OracleServer:
        node = servers[id](id, voters, OPTIONS)
        node.leaders = leaders
        return node

    latest = max(make(id).accepted_epoch for id in voters) + 1
    return dataclasses.replace(
        of,
        nodes={id: partial(make, id) for id in voters},
        within=lambda node: node.accepted_epoch <= latest and node.looked <= 1,
    )


def established(nodes: Nodes) -> bool:
    """Is some leader established by a quorum?"""
    return any(node.established for node in nodes.values())


def committed(nodes: Nodes) -> bool:
    """Is a client's value committed on some server?"""
    return any(node.committed > 0 for node in nodes.values())


def handed_on(nodes: Nodes) -> bool:
    """Has n3 received the transaction that it lacked?"""
    return bool(nodes[3].history.last == 1)


def succeeded(last: int, nodes: Nodes) -> bool:
    """Is epoch `last` led by an established leader that has committed a transaction?"""
    return any(
        node.established and node.epoch == last and node.committed for node in nodes.values()
    )
