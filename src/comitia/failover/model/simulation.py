"""Simulates a controller and model servers in virtual time; one seed gives one run.

Probes take time, so the planner works with stale observations.  Actions run statement by statement,
and end wherever a connection breaks or the controller dies.  After the faults have ended, the
servers must recover: one primary that takes writes, and all others replicating.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from dataclasses import dataclass, field

from comitia.failover.model.checking import CONTROLLER
from comitia.failover.model.world import Statement, World, statements
from comitia.failover.planning.actions import Plan
from comitia.failover.planning.observation import Observation, Tracker
from comitia.failover.planning.planner import Planner, Refused
from comitia.failover.planning.topology import Policy, Topology
from comitia.sim.rng import Rng

TICK_MS = 250
FAULT_TICKS, RECOVERY_TICKS = 80, 200
MAX_WRITES = 25
FAULTS = (
    *("kill", "start", "heal") * 2,
    *("partition", "cut", "lag", "stop threads", "controller", "suspicion", "switch", "promote"),
)


@dataclass
class Outcome:
    """The result of one seed."""

    failure: str = ""
    """The violated invariant, if any."""
    trace: list[str] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    """How often each fault and each step of a change has occurred."""


class _Violation(Exception):
    pass


class _Simulation:
    def __init__(self, seed: int) -> None:
        self.rng = rng = Rng(seed, "failover")
        self.world = World.replicating(rng.choose((2, 3, 3, 3, 4)), mariadb=rng.below(2) == 0)
        self.names = names = tuple(each.name for each in self.world.servers)
        self.policy = Policy(
            servers=names,
            prefer=rng.choose(("", "", *names)),
            cooldown_ms=0,
            stuck_ms=4000,
            switch_ms=3000,
            hook=True,
        )
        self.fault_odds = rng.choose((4, 8, 16))
        self.topology, self.outcome = Topology(), Outcome()
        self.now_ms = self.committed_ms = self.writes = 0
        self.lagging: set[str] = set()
        self.tracker = Tracker(self.policy, 0)
        self.running: dict[str, list[Statement]] = {}
        """The remaining statements of the action on each server."""
        self.answers: dict[str, Observation] = {}
        """Observations that are on their way to the controller."""

    def note(self, text: str, kind: str = "") -> None:
        self.outcome.trace.append(f"{self.now_ms / 1000:6.2f}  {text}")
        if kind:
            self.outcome.counts[kind] += 1

    def run(self) -> None:
        while not self.recovered():
            self.tick()
            if self.now_ms > RECOVERY_TICKS * TICK_MS:
                raise _Violation("TakesOver: the servers never become protected")
        for _ in range(FAULT_TICKS):
            if self.rng.below(self.fault_odds) == 0:
                self.inject()
            self.tick()
        self.heal()
        for _ in range(RECOVERY_TICKS):
            self.tick()
            if self.recovered() or self.needs_operator():
                return
        raise _Violation(f"Recovers: {self.planner().plan()}")

    def tick(self) -> None:
        self.now_ms += TICK_MS
        before = self.world
        for name in self.names:
            self.replicate(name)
            self.converse(name)
        self.follow(self.planner().plan())
        if self.world is not before:
            self.check()

    def check(self) -> None:
        if missing := self.world.missing(self.topology):
            raise _Violation(f"NoAcknowledgedWriteIsMissing: {sorted(missing)}")
        if len(primaries := self.world.acknowledging_primaries()) > 1:
            raise _Violation(f"OnePrimaryAcknowledges: {primaries}")

    # -- the servers --

    def replicate(self, name: str) -> None:
        world, bits = self.world, self.rng.bits()
        server = world.server(name)
        if not server.read_only and bits & 3 == 0 and self.writes < MAX_WRITES:
            self.writes += 1
            world = world.write(name)
            self.note(f"a client writes {world.server(name).log[-1]}")
        if bits & 12 and world.connected(server):
            world = world.receive(name)
        if bits & 16 and server.applying and server.relay and name not in self.lagging:
            world = world.apply(name)
        self.world = world

    def inject(self) -> None:
        rng, world = self.rng, self.world
        name = self.topology.primary if rng.below(3) == 0 else rng.choose(self.names)
        server = world.server(name)
        fault = rng.choose(FAULTS)
        self.note(f"{fault} {name}", fault)
        if fault == "kill" and server.up:
            self.world = world.kill(name, unflushed=0 if server.read_only else rng.below(2))
            self.disconnect(name)
        elif fault == "start":
            self.world = world if server.up else world.start(name)
        elif fault == "partition":
            side = {name, rng.choose(self.names)}
            others = {CONTROLLER, *self.names} - side
            cuts = frozenset(frozenset((one, other)) for one in side for other in others)
            self.world = world._replace(cuts=cuts)
        elif fault == "cut":
            link = frozenset((name, rng.choose((CONTROLLER, *self.names))))
            self.world = world._replace(cuts=world.cuts | {link})
        elif fault == "heal":
            self.heal()
        elif fault == "lag":
            self.lagging.add(name)
        elif fault == "stop threads" and name not in self.running:
            self.world = world.changed(name, applying=False)
            self.disconnect(name)
        elif fault == "controller":
            self.tracker = Tracker(self.policy, self.now_ms)
            self.running.clear()
            self.answers.clear()
        elif fault == "suspicion":
            self.follow(self.planner().begin("fence", "failover, on a false suspicion"))
        elif fault in ("switch", "promote"):
            planner = self.planner()
            with contextlib.suppress(Refused):
                plan = planner.switch(name) if fault == "switch" else planner.promote(name, False)
                self.follow(plan)

    def heal(self) -> None:
        self.lagging.clear()
        self.world = self.world._replace(cuts=frozenset())
        for server in self.world.servers:
            if not server.up:
                self.world = self.world.start(server.name)

    # -- the controller --

    def disconnect(self, name: str) -> None:
        self.running.pop(name, None)
        self.answers.pop(name, None)
        self.tracker.failed(name, refused=False)

    def converse(self, name: str) -> None:
        """Advance the controller's connection to `name`, which does one thing at a time."""
        world = self.world
        if not world.reaches(CONTROLLER, name):
            return
        if not world.server(name).up:
            self.tracker.failed(name, refused=True)
        elif name in self.running:
            left = self.running[name]
            for _ in range(min(len(left), 1 + self.rng.below(8))):
                if (after := self.world.execute(name, left.pop(0))) is None:
                    left.clear()
                    break
                self.world = after
            if not left:
                del self.running[name]
        elif name in self.answers:
            self.tracker.observed(name, self.answers.pop(name), self.now_ms)
        elif self.rng.below(4):
            self.tracker.observed(name, self.probe(name), self.now_ms)
        else:
            self.answers[name] = self.probe(name)

    def probe(self, name: str) -> Observation:
        return self.world.observe(name, heartbeats=self.now_ms // (2 * TICK_MS) % 3)

    def planner(self) -> Planner:
        primary = self.topology.serving
        if not primary or primary in self.world.acknowledging_primaries():
            self.committed_ms = self.now_ms
        stuck = self.now_ms - self.committed_ms >= self.policy.stuck_ms
        return Planner(self.topology, self.tracker.survey(self.now_ms, True, stuck), self.policy)

    def follow(self, plan: Plan) -> None:
        if plan.decision is not None:
            self.topology = plan.decision.topology
            self.note(plan.decision.text, plan.decision.step and f"step {plan.decision.step}")
            self.check()
        for action in plan.actions:
            self.note(str(action))
            self.tracker.acting(action.server)
            self.answers.pop(action.server, None)
            self.running[action.server] = statements(action)

    # -- the end --

    def recovered(self) -> bool:
        world, topology = self.world, self.topology
        return (
            topology.protected
            and topology.change is None
            and world.acknowledging_primaries() == [topology.primary]
            and all(world.connected(s) for s in world.servers if s.name != topology.primary)
        )

    def needs_operator(self) -> bool:
        """Do what the manual tells an operator to do; return whether only `--lose-writes` helps.

        That is legitimate only after MariaDB's primary has crashed, which may truncate its log,
        and a replica has lost its relay log too.
        """
        planner = self.planner()
        if len(planner.seen) < len(self.names):
            return False
        for name in set(planner.replicas).difference(self.topology.rebuildable):
            with contextlib.suppress(Refused):
                if self.topology.change is None and planner.cause() is None:
                    self.follow(planner.rebuild(name))
                    return False
        hopeless = (
            self.world.mariadb
            and not planner.primary_can_testify()
            and bool(planner.risk(self.topology.primary))
            and not planner.plan().actions
            and planner.plan().decision is None
        )
        if hopeless:
            self.note(planner.plan().obstacle, "needs --lose-writes")
        return hopeless


def simulate(seed: int) -> Outcome:
    """Run the simulation of `seed`."""
    simulation = _Simulation(seed)
    try:
        simulation.run()
    except _Violation as violation:
        simulation.outcome.failure = str(violation)
    return simulation.outcome
