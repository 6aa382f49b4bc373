"""Fault injection: each fault of a run recurs at random times, until everything is healed."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from comitia.kernel import ByzantineFaults, NodeId, Reconfigure, Replica, Transfer
from comitia.sim.events import CHAOS, SAVED
from comitia.sim.faults.disk_damage import (
    check_torn_write,
    detects_bit_rot,
    detects_misdirected_write,
)
from comitia.sim.faults.kinds import CHANGES
from comitia.sim.host import Host
from comitia.sim.rng import ALWAYS, Rng

if TYPE_CHECKING:
    from comitia.sim.simulation import Simulation

PARTITIONS = ("partition", "oneway", "bridge", "flap")
"""The faults that cut links; each new one replaces the previous one."""

RECURRING = (
    *PARTITIONS,
    "clog",
    "crash",
    "blackout",
    "pause",
    "jump",
    "backwards",
    "slow_disk",
    "full",
    "compact",
    "membership",
    "transfer",
    "amnesia",
    "upgrade",
)

DAMAGES = {"rot": detects_bit_rot, "misdirected": detects_misdirected_write}
"""The kinds of damage that a record may show when it is read back after a crash."""

FAULTS_OVER = "the faults are over"
"""The text of the trace note that marks the end of all faults; the cluster must then recover."""

RARER = {"blackout": 4, "membership": 2, "transfer": 2, "amnesia": 2, "upgrade": 4}
"""How many times less often than the other faults each of these occurs."""


class FaultInjector:
    """Injects the faults of one run, at times and on hosts that the seed determines."""

    def __init__(self, simulation: Simulation, rolling: Mapping[str, Sequence[Any]]) -> None:
        self.sim, self.plan = simulation, simulation.plan
        self.rng = Rng(simulation.seed, "chaos")
        self.on = set(self.plan.faults)
        self.dead: set[NodeId] = set()
        """Hosts that never start again, for example because they found a damaged record."""
        self.cuts = 0
        self.pairs: set[tuple[NodeId, NodeId]] = set()
        """The links that are cut."""

        self.eager = False
        """Whether an operator waits to change the members as soon as a new leader is elected."""

        self.rolling = rolling
        self.wires = dict.fromkeys(simulation.hosts, 0)
        """The version of the wire format that each host speaks."""
        self.wire = 0
        self.options: dict[str, Any] = {}
        self.outdated: list[NodeId] = []
        """Hosts that the current rolling upgrade has not reached yet."""

    def begin(self) -> None:
        """Apply the faults that last for the whole run, and schedule the first of each recurring
        one.
        """
        sim, rng = self.sim, self.rng
        sim.loss, sim.duplicate, sim.hold = self.plan.loss, self.plan.duplicate, self.plan.batch
        if "slow" in self.on:
            for link in range(len(sim.slow)):
                sim.slow[link] = rng.choose((1, 1, 1, 4, 20))
        if "clock" in self.on:
            for host in sim.hosts.values():
                host.offset += rng.between(0, 1_000_000 * sim.unit)
                self.set_rate(host, 1024 + rng.between(-20, 20))
                if rng.below(2):
                    sim.at(self.lasting(), CHAOS, None, "swing", host)
        for name in RECURRING:
            if name in self.on:
                self.again(name)
        if sim.disk_losses is not None:
            sim.disk_losses.begin()
        elif "lost_disk" in self.on:
            sim.later(300, self.do_lost_disk, None, rng)

    def set_rate(self, host: Host, rate: int) -> None:
        """Change the speed of the clock of `host` to `rate` / 1,024, without a jump."""
        shown = host.now
        host.rate = rate
        host.offset += shown - host.now

    def again(self, name: str) -> None:
        """Schedule the next occurrence of the fault `name`."""
        mean = self.plan.calm * self.sim.unit * RARER.get(name, 1)
        if name == "membership" and self.rng.below(4):
            mean = 100 * self.sim.unit  # changes come in bursts, so some overlap and are refused
        self.sim.at(1 + self.rng.waiting(mean), CHAOS, None, name, None)

    def strike(self, name: str, target: Any) -> None:
        """Inject the fault `name`.  Once fault injection has ended, only the events that undo a
        fault ("restart" and "mend") still take effect.
        """
        if name in ("restart", "mend"):
            getattr(self, f"do_{name}")(target)
        elif self.sim.faults_on and name == "cut":
            self.cut(target, 1 + self.rng.waiting(self.sim.unit * 100))
        elif self.sim.faults_on and name == "swing":
            self.set_rate(target, 2048 - target.rate)  # from fast to equally slow, or back
            self.sim.at(self.lasting(), CHAOS, None, "swing", target)
        elif self.sim.faults_on and name == "roll":
            self.roll()
        elif self.sim.faults_on and name == "await":
            self.do_await(target)
        elif self.sim.faults_on:
            getattr(self, f"do_{name}")()
            self.again(name)

    def lasting(self) -> int:
        """Return a random duration for a fault such as a partition or a pause."""
        return 1 + self.rng.waiting(self.plan.long * self.sim.unit)

    def up(self) -> list[Host]:
        """The hosts whose process is up."""
        return [host for host in self.sim.hosts.values() if host.node is not None]

    def victim(self) -> Host | None:
        """Choose a running host for the next fault; None if no host is running.  Half of the time
        the choice is limited to leaders, because a fault does most harm there.
        """
        up, leaders, often = self.up(), self.leaders(), self.rng.below(2)
        if not up:
            return None
        return self.rng.choose(leaders if leaders and often else up)

    # Network.

    def cut(self, pairs: set[tuple[NodeId, NodeId]], lasts: int) -> None:
        """Cut the links `pairs`, and no others, for `lasts` microseconds."""
        sim = self.sim
        self.pairs = pairs
        self.link()
        self.cuts += 1
        sim.note("partition", 0, ", ".join(f"n{src} to n{to}" for src, to in sorted(pairs)))
        sim.at(lasts, CHAOS, None, "mend", self.cuts)

    def link(self) -> None:
        """Recompute which links are blocked: those that a fault has cut, those between hosts with
        different wire formats, and those whose handshake has not succeeded."""
        sim, wires = self.sim, self.wires
        unadmitted = sim.disk_losses.admissions.unadmitted if sim.disk_losses is not None else ()
        sim.blocked = bytearray(len(sim.blocked))
        for src in wires:
            for to in wires:
                if (src, to) in self.pairs or wires[src] != wires[to] or (src, to) in unadmitted:
                    sim.blocked[src * sim.width + to] = 1

    def do_mend(self, cut: int) -> None:
        if cut == self.cuts:
            self.sim.note("heal", 0, "every link works")
            self.pairs = set()
            self.link()

    def _halves(self) -> tuple[list[NodeId], list[NodeId]]:
        ids = list(self.sim.hosts)
        part = self.rng.some(ids, self.rng.between(1, len(ids) - 1))
        if self.rng.below(2) and (alone := self.victim()):
            part = [alone.id]
        return part, [id for id in ids if id not in part]

    def do_partition(self) -> None:
        here, there = self._halves()
        pairs = {(a, b) for a in here for b in there}
        self.cut(pairs | {(b, a) for a, b in pairs}, self.lasting())

    def do_oneway(self) -> None:
        here, there = self._halves()
        if self.rng.below(2):
            here, there = there, here
        self.cut({(a, b) for a in here for b in there}, self.lasting())

    def do_bridge(self) -> None:
        a, b = self.rng.some(list(self.sim.hosts), 2)
        self.cut({(a, b), (b, a)}, self.lasting())

    def do_flap(self) -> None:
        here, there = self._halves()
        pairs = {(a, b) for a in here for b in there}
        both = pairs | {(b, a) for a, b in pairs}
        for _ in range(self.rng.between(2, 6)):
            self.sim.at(self.rng.waiting(self.sim.unit * 1000), CHAOS, None, "cut", both)

    def do_clog(self) -> None:
        sim = self.sim
        src, to = self.rng.some(list(sim.hosts), 2)
        if self.rng.below(2):
            src, to = to, src
        sim.clear_at[src * sim.width + to] = sim.time + self.lasting()

    def part(self, host: NodeId) -> None:
        """Partition `host` from all other hosts, until `do_mend` heals the partition."""
        self.cuts += 1
        self.pairs = {
            pair for id in self.sim.hosts if id != host for pair in ((id, host), (host, id))
        }
        self.link()
        self.sim.note("partition", host, "from everybody")

    # Processes.

    def do_crash(self) -> None:
        writing, often = [host for host in self.up() if host.pending], self.rng.below(2)
        if writing and often:
            self.crash(self.rng.choose(writing))  # a crash during a write is especially risky
        elif victim := self.victim():
            self.crash(victim)

    def do_blackout(self) -> None:
        for host in self.up():
            self.crash(host)

    def crash(self, host: Host) -> None:
        """Crash `host` and schedule its restart.  The crash may instead corrupt the host's disk,
        and then the host stays down permanently.
        """
        sim, rng = self.sim, self.rng
        survive = rng.between(0, len(host.pending))
        if "torn" in self.on:
            check_torn_write(host, survive, rng)
        damages = [damage for name, damage in DAMAGES.items() if name in self.on]
        if damages and self._may_rot(host) and rng.chance(ALWAYS // 8):
            noticed = rng.choose(damages)(host, survive, rng)
            assert noticed, f"n{host.id} did not notice a damaged record"
            self.dead.add(host.id)
        sim.crash(host, survive)
        if host.id not in self.dead:
            long = self.lasting() if rng.below(2) else 1 + rng.waiting(sim.unit * 30)
            sim.at(long, CHAOS, None, "restart", host)

    def _may_rot(self, host: Host) -> bool:
        # Leave enough intact disks that a correct protocol cannot lose a decision.
        if self.sim.disk_losses is not None:
            return host.durable is not None and self.sim.disk_losses.tolerable(host)
        enough = len(self.dead) < (self.plan.voters - 1) // 2
        return enough and "membership" not in self.on and host.durable is not None

    def do_restart(self, host: Host) -> None:
        disk_losses = self.sim.disk_losses
        if host.node is None and host.id not in self.dead:
            self.sim.stopped[host.id] = 0
            if disk_losses is None or disk_losses.admissions.start(host):
                self.sim.start(host)

    def stop(self, host: Host) -> None:
        """Stop the process of `host` permanently."""
        self.dead.add(host.id)
        if host.node is not None:
            self.sim.crash(host, len(host.pending))
        elif self.sim.disk_losses is not None:
            self.sim.disk_losses.admissions.ended(host)  # it was waiting for its cluster

    def do_amnesia(self) -> None:
        if up := self.up():
            host = self.rng.choose(up)
            self.sim.crash(host, 0)
            self.sim.forget(host)
            self.sim.at(self.lasting(), CHAOS, None, "restart", host)

    def do_pause(self) -> None:
        if host := self.victim():
            lasts = self.lasting()
            self.sim.stopped[host.id] = self.sim.time + lasts
            self.sim.note("pause", host.id, f"for {lasts // 1000} ms")

    def do_jump(self) -> None:
        host = self.sim.hosts[self.rng.between(1, len(self.sim.hosts))]
        self.jump(host, self.lasting())

    def do_backwards(self) -> None:
        host = self.sim.hosts[self.rng.between(1, len(self.sim.hosts))]
        self.jump(host, -self.lasting())

    def jump(self, host: Host, by: int) -> None:
        """Move the clock of `host` by `by` microseconds."""
        host.offset += by
        self.sim.note("clock", host.id, f"jumps by {by // 1000} ms")

    # Disks.

    def do_lost_disk(self, _: None = None) -> None:
        """Crash a random host and restart it with an empty disk.  This fault is only for Byzantine
        fault-tolerant protocols in which a node can rejoin after losing its disk.

        Until the host has rejoined, it counts against the number of faulty nodes that the protocol
        tolerates.
        """
        sim = self.sim
        if not sim.faults_on:
            return
        forgetful = {id for id in sim.rejoining if sim.must_rejoin(sim.hosts[id])}
        tolerable = [host for host in self.up() if host.id not in sim.liars | forgetful]
        if tolerable and len(sim.liars | forgetful) < sim.tolerated:
            host = self.rng.choose(tolerable)
            sim.crash(host, 0)
            sim.lose_disk(host)
            sim.note("note", host.id, "its disk is lost")
            sim.at(1 + self.rng.waiting(sim.unit * 100), CHAOS, None, "restart", host)
        sim.later(1000, self.do_lost_disk, None, self.rng)

    def do_slow_disk(self) -> None:
        host = self.sim.hosts[self.rng.between(1, len(self.sim.hosts))]
        self.sim.slow_sync[host.id] = self.rng.choose((1, 10, 100))

    def do_full(self) -> None:
        """Fill the disk of a host: pending writes wait until there is space again."""
        if up := self.up():
            host = self.rng.choose(up)
            self.sim.disk_free_at[host.id] = self.sim.time + self.lasting()

    # Operators and hosts.

    def do_compact(self) -> None:
        """Begin a snapshot on a random host; its node is notified when the snapshot is on disk."""
        idle = [
            host
            for host in self.up()
            if host.applied > host.newest
            and not host.saving
            and not getattr(host.node, "keeps", False)
        ]
        if idle:
            host = self.rng.choose(idle)
            self.sim.save(host)
            self.save_later(host)

    def save_later(self, host: Host) -> None:
        """Schedule the completion of the snapshot that `host` has begun to write."""
        delay = self.rng.waiting(self.sim.unit * 50)
        self.sim.at(delay, SAVED, host, host.incarnation, None)

    def leaders(self) -> list[Host]:
        """The hosts whose node believes that it leads."""
        return [host for host in self.up() if getattr(host.node, "leader", None) == host.id]

    def do_upgrade(self) -> None:
        """Begin a rolling upgrade in which all hosts get new, random protocol options.  In half of
        the upgrades they also get a new wire format.
        """
        if not self.outdated:
            rng = self.rng
            self.options = {name: rng.choose(values) for name, values in self.rolling.items()}
            self.wire += rng.below(2)
            ids, first = list(self.sim.hosts), rng.below(len(self.sim.hosts))
            self.outdated = ids[first:] + ids[:first]
            self.roll()

    def roll(self) -> None:
        """Continue a rolling upgrade with the next host: stop that host cleanly and install the new
        version.  Then schedule its restart, and the upgrade of the following host.
        """
        if self.outdated:
            host = self.sim.hosts[self.outdated.pop()]
            self.install(host)
            sim, rng = self.sim, self.rng
            sim.at(1 + rng.waiting(sim.unit * 30), CHAOS, None, "restart", host)
            sim.at(self.lasting(), CHAOS, None, "roll", None)

    def install(self, host: Host) -> None:
        """Install the new version of a rolling upgrade (protocol options and wire format) on
        `host`, for its next start.  If the host is running, stop it first.
        """
        if host.node is not None:
            self.sim.crash(host, len(host.pending))
        self.sim.upgrade(host, self.options)
        self.wires[host.id] = self.wire
        self.link()

    def do_membership(self) -> None:
        """Request a membership change, either now or as soon as the next leader is elected."""
        if leaders := self.leaders():
            if self.rng.below(2):
                self.reconfigure(self.rng.choose(leaders))
            elif not self.eager:
                self.eager = True
                self.do_await(max(self.sim.view(host.node).epoch for host in leaders))
        elif asked := [host for host in self.up() if not isinstance(host.node, Replica)]:
            # This protocol has no leader: any member may be asked to add or remove one node.
            host = self.rng.choose(asked)
            members = getattr(host.node, "members", ())
            other = self.rng.between(1, len(self.sim.hosts))
            if host.id in members:
                self.sim.tokens += 1
                target = frozenset(members) ^ {other}
                self.sim.ask(host, Reconfigure(-self.sim.tokens, target))

    def do_await(self, epoch: int) -> None:
        """Poll until a leader with an epoch above `epoch` exists, then ask it for a membership
        change.

        This tests a risky moment: a newly elected leader may not know yet what is committed.
        """
        later = [host for host in self.leaders() if self.sim.view(host.node).epoch > epoch]
        if later:
            self.eager = False
            self.reconfigure(self.rng.choose(later))
        else:
            self.sim.at(5 * self.sim.unit, CHAOS, None, "await", epoch)

    def reconfigure(self, leader: Host) -> None:
        """Ask `leader` for a membership change: half of the time to add or remove one voter, and
        otherwise to switch to a random set of voters."""
        sim, ids = self.sim, list(self.sim.hosts)
        if sim.lies is not None:
            self.reconfigure_by_all(sim.lies, leader)
            return
        if self.rng.below(2):
            # Start from the voters that this leader knows, as an operator would.
            known = sim.view(leader.node).voters
            voters = sorted({*known} ^ {self.rng.choose(ids)}) or ids
        else:
            count = self.rng.between(min(2, self.plan.voters), len(ids))
            voters = self.rng.some(ids, count)
        rest = [id for id in ids if id not in voters]
        learners = self.rng.some(rest, self.rng.between(0, len(rest)))
        sim.tokens += 1
        sim.ask(leader, Reconfigure(-sim.tokens, frozenset(voters), frozenset(learners)))

    def reconfigure_by_all(self, lies: ByzantineFaults, leader: Host) -> None:
        """Try a random membership change by sending the request to every running host, as a
        Byzantine protocol requires.

        The change is skipped if the new set of voters would tolerate fewer Byzantine nodes than the
        initial set.
        """
        sim, ids = self.sim, list(self.sim.hosts)
        voters = frozenset(sim.view(leader.node).voters) ^ {self.rng.choose(ids)}
        if self.rng.below(4) == 0:
            voters = frozenset(self.rng.some(ids, self.rng.between(1, len(ids))))
        if lies.max_faulty(len(voters)) >= sim.tolerated:
            for host in self.up():
                sim.tokens += 1
                sim.ask(host, Reconfigure(-sim.tokens, voters))

    def do_transfer(self) -> None:
        if leaders := self.leaders():
            self.sim.tokens += 1
            to = self.rng.between(1, len(self.sim.hosts))
            self.sim.ask(self.rng.choose(leaders), Transfer(-self.sim.tokens, to))

    # Healing.

    def heal(self) -> list[NodeId]:
        """End all faults that can be healed.  Return the IDs of the correct hosts that are running
        afterwards: these must now serve clients and reach the same state.
        """
        sim = self.sim
        sim.faults_on = False
        sim.note("heal", 0, FAULTS_OVER)
        for id in self.outdated:
            self.install(sim.hosts[id])
        self.pairs = set()
        self.link()
        sim.loss = sim.duplicate = 0
        sim.slow = [1] * len(sim.slow)
        sim.clear_at = [min(at, sim.time) for at in sim.clear_at]
        sim.delay_tail = min(sim.delay_tail, 5 * sim.unit)
        sim.slow_sync = dict.fromkeys(sim.slow_sync, 1)
        sim.disk_free_at = dict.fromkeys(sim.disk_free_at, 0)
        for host in sim.hosts.values():
            sim.stopped[host.id] = min(sim.stopped[host.id], sim.time)
        core = [id for id in sim.hosts if id not in self.dead and id not in sim.disk_replaced]
        if "minority" in self.on and self.on.isdisjoint(CHANGES):
            core = self.rng.some(core, self.plan.voters // 2 + 1)
        for host in sim.hosts.values():
            if host.id in core and host.node is None:
                self.do_restart(host)
            elif host.id not in core:
                self.stop(host)
        return [id for id in core if id not in sim.liars]
