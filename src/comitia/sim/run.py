"""Runs one simulation: draws the run's random parameters from a seed, executes it, and reports the
outcome.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from comitia.kernel import ByzantineFaults, Node, NodeId, Protocol, View
from comitia.kernel.error_origin import USER_ERRORS
from comitia.kernel.node_contract import check_attribute_types
from comitia.kernel.uniformity import Free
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
    """The settings of a simulation, which are the same for every seed that is tried."""

    faults: tuple[str, ...] = ALL
    """The faults that a seed may draw; see `faults/kinds.py`."""
    nodes: int | None = None
    """The number of voters at the start; None lets each seed draw it."""
    clients: int | None = None
    steps: int = DEFAULT_STEPS
    """The number of steps with faults, after which everything is healed."""
    options: Mapping[str, Any] = field(default_factory=dict)
    """Options of the protocol."""
    workload: Callable[[], Workload] = Registers
    liveness: bool = True
    """Whether to heal all faults after `steps`, and check that the cluster recovers."""
    target: str = ""
    """For a user's own protocol: its MODULE:NAME, as shown in the command that replays a seed."""
    hashes: str = ""
    """PYTHONHASHSEED of this process, on which a user's protocol may depend."""
    twice: bool = False
    """Run every seed twice and compare, as is always done with failing seeds."""
    liars: int | None = None
    """The number of Byzantine nodes; None draws it, up to what the protocol tolerates."""
    attacks: tuple[str, ...] = ()
    """The attacks that Byzantine nodes may use; empty allows all those of the protocol."""
    refines: str | None = None
    """The TLA+ file that each step must refine; empty for the protocol's own, None for no check."""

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
        """Return the `comitia sim` command line that repeats a simulation with these settings.
        `which` is the option that selects the seeds, such as `--seed 7`.
        """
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
    """A violation of an invariant in one simulated run: the run's seed, the invariant's name, the
    error message, and the number of steps taken until then.
    """

    seed: int
    promise: str
    text: str
    step: int

    def __str__(self) -> str:
        return f"seed {self.seed}: {self.promise} after {self.step} steps: {self.text}"


@dataclass(frozen=True)
class Outcome:
    """The result of one simulated run: its seed, its statistics, and its failure if there was
    one.
    """

    seed: int
    steps: int
    """The number of steps that nodes have taken."""
    events: int
    """The number of events handled, including those that led to no step, such as stale timers."""
    served: int
    """Operations of clients that were answered."""
    virtual_ms: int
    failure: Failure | None
    decided: int = 0
    """Slots at which a node delivered a value."""
    marks: tuple[str, ...] = ()
    """The coverage marks that a simulated cluster has reached."""


def build(
    protocol: Protocol,
    seed: int,
    settings: Settings,
    kind: type[Simulation] = Simulation,
    adversary: Adversary | None = None,
) -> Simulation:
    """Create the simulation for `seed`, without starting it.  The seed determines the run's random
    parameters, such as the cluster size and the faults.
    """
    rng = Rng(seed, "plan")
    faults = tuple(fault for fault in settings.faults if fault not in protocol.excluded_faults)
    idle = not serves(protocol, settings)
    if protocol.make_request is not None or idle:  # no log to compact, no leader to move
        impossible = {*OPERATOR, *CHANGES}
        if not idle and hasattr(protocol.make(1, (1, 2, 3)), "members"):
            impossible -= {*CHANGES}
        faults = tuple(f for f in faults if f not in impossible)
    sizes = protocol.sizes if settings.nodes is None else (settings.nodes,)
    clients = 0 if idle else settings.clients
    plan = draw_plan(rng, faults, sizes, clients, Rng(seed, "identity"))
    stress = _accepted(protocol, protocol.stress)
    drawn = {name: rng.choose(values) for name, values in sorted(stress.items())}
    if rng.below(2):
        drawn = {}  # half of the seeds test the default options
    voters = tuple(range(1, plan.voters + 1))
    makers = dict.fromkeys(voters, protocol.make)
    if adversary is None and protocol.byzantine is not None:
        liars = draw_byzantine_nodes(protocol.byzantine, seed, voters, settings.liars)
        lying = partial(protocol.byzantine.make, liars=liars, seed=seed, attacks=settings.attacks)
        makers.update(dict.fromkeys(liars, lying))
        adversary = Adversary(liars)
    rolling = {
        name: values for name, values in stress.items() if name not in protocol.equal_options
    }
    initial = dict.fromkeys(range(1, plan.voters + plan.spares + 1), drawn)
    own = Rng(seed, "options")
    if drawn and protocol.mixed and own.below(2):
        rolling |= _accepted(protocol, protocol.mixed)
        free = [name for name in rolling if isinstance(protocol.uniformity.get(name), Free)]
        for id in initial:
            initial[id] = drawn | {name: own.choose(rolling[name]) for name in free}
    common = {name: drawn[name] for name in protocol.equal_options if name in drawn}
    make = partial(_make, protocol.make, makers, voters, initial, common, settings.options)
    invariants = [promise() for promise in protocol.invariants]
    workload = settings.workload()
    if protocol.make_request is not None and isinstance(workload, Registers):
        workload = RequestWorkload(protocol.make_request, protocol.verbs)
    elif idle:
        workload = NoWorkload()
    # The immutability check costs more than everything else, so only seed 0 and one seed in 64 run
    # it at every step.  The others check the types of the nodes' attributes at the end.
    laws = rng.below(64) == 0 or seed == 0
    sim = kind(seed, plan, make, invariants, workload, protocol.view, laws, adversary, rolling)
    sim.codec = protocol.codec
    sim.lies = protocol.byzantine
    sim.tolerated = (
        protocol.byzantine.max_faulty(plan.voters) if protocol.byzantine is not None else 0
    )
    return sim


def serves(protocol: Protocol, settings: Settings) -> bool:
    """Return whether clients can send requests to nodes of `protocol`.

    Nodes of a mutex, of gossip or of an election accept none: only their invariants are checked.
    """
    voters = tuple(range(1, (settings.nodes or min(protocol.sizes)) + 1))
    return protocol.make_request is not None or any(
        type(protocol.make(id, voters, **settings.options)).on_request is not Node.on_request
        for id in voters
    )


def _accepted(protocol: Protocol, table: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return `table` without the declared options that `make` does not take.

    A user's variant of a protocol may replace `make` with a function that fixes them.
    """
    parameters = inspect.signature(protocol.make).parameters
    if any(each.kind is each.VAR_KEYWORD for each in parameters.values()):
        return table
    fixed = protocol.uniformity.keys() - parameters.keys()
    return {name: values for name, values in table.items() if name not in fixed}


def _make(
    make: Callable[..., Node],
    makers: Mapping[NodeId, Callable[..., Node]],
    voters: tuple[NodeId, ...],
    initial: Mapping[NodeId, Mapping[str, Any]],
    common: Mapping[str, Any],
    given: Mapping[str, Any],
    id: NodeId,
    own: Mapping[str, Any],
) -> Node:
    make = makers.get(id, make)
    try:
        return make(id, voters, **{**initial.get(id, common), **own, **given})
    except ValueError:
        # Drawn values may contradict each other or a given one, such as a heartbeat and a timeout.
        # This member then keeps its defaults; a wrong given value raises again.
        return make(id, voters, **{**common, **given})


def corrupt(sim: Simulation, lies: ByzantineFaults, id: NodeId) -> None:
    """Make member `id` Byzantine from its next start on; it keeps its disk."""
    assert isinstance(sim.make, partial) and sim.make.func is _make
    make, makers, *rest = sim.make.args
    sim.liars |= {id}
    lying = partial(lies.make, liars=sim.liars, seed=sim.seed, attacks=())
    sim.make = partial(_make, make, {**makers, id: lying}, *rest)


def simulate(protocol: Protocol, seed: int, settings: Settings | None = None) -> Outcome:
    """Simulate one run of `protocol`, determined by `seed`, and return its outcome."""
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
    # Any exception from a node, above all a failed assertion, is a failure of the run.
    except USER_ERRORS as error:
        return sim.name(error)
    return None


def latest_leader(protocol: Protocol, sim: Simulation) -> View | None:
    """Return the status (`View`) of the leader with the highest epoch; None while no node leads.

    If the leader is Byzantine, the status of one of its followers is returned instead.
    """
    views = [
        protocol.view(node)
        for node in sim.nodes.values()
        if (leader := getattr(node, "leader", 0)) == node.id or leader in sim.liars
    ]
    return max(views, key=lambda view: view.epoch) if views else None
