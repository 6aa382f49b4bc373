"""One seed from beginning to end: draw its plan, run it, and report the outcome."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from comitia.kernel import ByzantineFaults, Node, NodeId, Protocol, View
from comitia.kernel.error_origin import USER_ERRORS
from comitia.kernel.node_contract import check_attribute_types
from comitia.sim.faults.byzantine import Adversary, draw_byzantine_nodes
from comitia.sim.faults.kinds import ALL, CHANGES, OPERATOR, draw_plan
from comitia.sim.liveness_check import recover
from comitia.sim.log_invariants import Violation
from comitia.sim.rng import Rng
from comitia.sim.simulation import Simulation
from comitia.sim.workload import NoWorkload, Registers, RequestWorkload, Workload

DEFAULT_STEPS = 1_000


@dataclass(frozen=True)
class Settings:
    """The settings that all seeds of a campaign share."""

    faults: tuple[str, ...] = ALL
    """The faults that a seed may draw; see `faults/kinds.py`."""
    nodes: int | None = None
    """The number of voters at the start; None: drawn."""
    clients: int | None = None
    steps: int = DEFAULT_STEPS
    """The number of steps until everything is healed."""
    options: Mapping[str, Any] = field(default_factory=dict)
    """Options of the protocol."""
    workload: Callable[[], Workload] = Registers
    liveness: bool = True
    """After the steps, heal and demand that the cluster recovers."""
    target: str = ""
    """The name that users type for a protocol of their own: MODULE:NAME."""
    hashes: str = ""
    """PYTHONHASHSEED of this process, on which a user's protocol may depend."""
    twice: bool = False
    """Run every seed twice and compare, as is always done with failing seeds."""
    liars: int | None = None
    """The number of members that lie; None: drawn, at most as many as the protocol tolerates."""
    attacks: tuple[str, ...] = ()
    """The attacks that liars use; empty: all attacks of the protocol's `lies`."""
    refines: str | None = None
    """The file of the TLA+ specification that is also checked; empty: the protocol's own."""

    def as_dict(self) -> dict[str, Any]:
        """Return the settings as they are written into a trace."""
        return {
            "faults": list(self.faults),
            "nodes": self.nodes,
            "clients": self.clients,
            "steps": self.steps,
            "options": dict(self.options),
            **({} if self.liars is None else {"liars": self.liars}),
            **({"attacks": list(self.attacks)} if self.attacks else {}),
        }

    def command(self, protocol: str, which: str) -> str:
        """Return the command that runs `which` seeds (`--seed 4711`) with these settings."""
        words = [f"PYTHONHASHSEED={self.hashes}"] if self.target and self.hashes else []
        words.append(f"comitia sim {self.target or protocol} {which}")
        if self.faults != ALL:
            words.append(f"--faults {','.join(self.faults) or 'none'}")
        if self.nodes is not None:
            words.append(f"--nodes {self.nodes}")
        if self.clients is not None:
            words.append(f"--clients {self.clients}")
        if self.steps != DEFAULT_STEPS:
            words.append(f"--steps {self.steps}")
        if self.liars is not None:
            words.append(f"--liars {self.liars}")
        if self.attacks:
            words.append(f"--attacks {','.join(self.attacks)}")
        if self.refines is not None:
            words.append(f"--refines {self.refines}".rstrip())
        if self.twice:
            words.append("--twice")
        for name, value in sorted(self.options.items()):
            words.append(f"--set {name}={str(value).lower() if isinstance(value, bool) else value}")
        return " ".join(words)


@dataclass(frozen=True)
class Failure:
    """A broken invariant and its details."""

    seed: int
    promise: str
    text: str
    step: int

    def __str__(self) -> str:
        return f"seed {self.seed}: {self.promise} after {self.step} steps: {self.text}"


@dataclass(frozen=True)
class Outcome:
    """The outcome of one seed."""

    seed: int
    steps: int
    """Steps of nodes."""
    events: int
    """All events: steps, and messages that were lost, late, in vain or between clients."""
    served: int
    """Operations of clients that were answered."""
    virtual_ms: int
    failure: Failure | None
    decided: int = 0
    """Slots at which a node delivered a value."""


def build(
    protocol: Protocol,
    seed: int,
    settings: Settings,
    kind: type[Simulation] = Simulation,
    adversary: Adversary | None = None,
) -> Simulation:
    """Return the simulation of `seed`, not yet begun."""
    rng = Rng(seed, "plan")
    faults = tuple(fault for fault in settings.faults if fault not in protocol.spared)
    idle = not serves(protocol, settings)
    if protocol.ask is not None or idle:  # no log to cut, no leader to move
        impossible = {*OPERATOR, *CHANGES}
        if not idle and hasattr(protocol.make(1, (1, 2, 3)), "members"):
            impossible -= {*CHANGES}
        faults = tuple(f for f in faults if f not in impossible)
    sizes = protocol.sizes if settings.nodes is None else (settings.nodes,)
    clients = 0 if idle else settings.clients
    plan = draw_plan(rng, faults, sizes, clients, Rng(seed, "identity"))
    drawn = {name: rng.choose(values) for name, values in sorted(protocol.stress.items())}
    if rng.below(2):
        drawn = {}  # production's options are tested as well
    voters = tuple(range(1, plan.voters + 1))
    makers = dict.fromkeys(voters, protocol.make)
    if adversary is None and protocol.lies is not None:
        liars = draw_byzantine_nodes(protocol.lies, seed, voters, settings.liars)
        lying = partial(protocol.lies.make, liars=liars, seed=seed, attacks=settings.attacks)
        makers.update(dict.fromkeys(liars, lying))
        adversary = Adversary(liars)
    make = partial(_make, protocol.make, makers, voters, drawn, settings.options)
    promises = [promise() for promise in protocol.invariants]
    workload = settings.workload()
    if protocol.ask is not None and isinstance(workload, Registers):
        workload = RequestWorkload(protocol.ask, protocol.verbs)
    elif idle:
        workload = NoWorkload()
    # The law of values costs more than everything else: the first seed checks it at every step, and
    # then one seed in 64; the others check, at the end of the run, the values that a step may have
    # shared.
    laws = rng.below(64) == 0 or seed == 0
    rolling = {
        name: values for name, values in protocol.stress.items() if name not in protocol.alike
    }
    sim = kind(seed, plan, make, promises, workload, protocol.view, laws, adversary, rolling)
    sim.codec = protocol.codec
    sim.lies = protocol.lies
    sim.tolerated = protocol.lies.borne(plan.voters) if protocol.lies is not None else 0
    return sim


def serves(protocol: Protocol, settings: Settings) -> bool:
    """Return whether clients can send requests to nodes of `protocol`.

    Nodes of a mutex, of gossip or of an election accept none: only their invariants are checked.
    """
    voters = tuple(range(1, (settings.nodes or min(protocol.sizes)) + 1))
    return protocol.ask is not None or any(
        type(protocol.make(id, voters, **settings.options)).on_request is not Node.on_request
        for id in voters
    )


def _make(
    make: Callable[..., Node],
    makers: Mapping[NodeId, Callable[..., Node]],
    voters: tuple[NodeId, ...],
    drawn: Mapping[str, Any],
    given: Mapping[str, Any],
    id: NodeId,
    own: Mapping[str, Any],
) -> Node:
    return makers.get(id, make)(id, voters, **{**drawn, **own, **given})


def corrupt(sim: Simulation, lies: ByzantineFaults, id: NodeId) -> None:
    """Let member `id` lie after its next start, with its present disk."""
    assert isinstance(sim.make, partial) and sim.make.func is _make
    make, makers, *rest = sim.make.args
    sim.liars |= {id}
    lying = partial(lies.make, liars=sim.liars, seed=sim.seed, attacks=())
    sim.make = partial(_make, make, {**makers, id: lying}, *rest)


def simulate(protocol: Protocol, seed: int, settings: Settings | None = None) -> Outcome:
    """Run one seed."""
    settings = settings or Settings()
    sim = build(protocol, seed, settings)
    violation = run_to_end(protocol, sim, settings)
    failure = Failure(seed, violation.promise, violation.text, sim.steps) if violation else None
    served, decided = sim.log_checker.done, len(sim.log_checker.values)
    return Outcome(seed, sim.steps, sim.events, served, sim.time // 1000, failure, decided)


def run_to_end(protocol: Protocol, sim: Simulation, settings: Settings) -> Violation | None:
    """Run `sim` from its start to its end; return the failure, if any."""
    try:
        sim.begin()
        sim.run(settings.steps)
        if settings.liveness:
            recover(sim, partial(latest_leader, protocol, sim))
        for node in sim.nodes.values():
            check_attribute_types(node)
        sim.log_checker.judge()
    # Any exception of a node is a finding, an assertion most of all.
    except USER_ERRORS as error:
        return sim.name(error)
    return None


def latest_leader(protocol: Protocol, sim: Simulation) -> View | None:
    """Return the view of the latest leader, or of a liar's follower; None while no node leads."""
    views = [
        protocol.view(node)
        for node in sim.nodes.values()
        if (leader := getattr(node, "leader", 0)) == node.id or leader in sim.liars
    ]
    return max(views, key=lambda view: view.epoch) if views else None
