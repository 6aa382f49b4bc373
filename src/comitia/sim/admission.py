"""Which hosts talk to each other: simulated hosts judge each other's disks by
`comitia.kernel.admission`.

They use it as `comitia.node` does.  Each host keeps identity papers on its disk, introduces itself
to each host it dials, and regularly tells connected hosts how far its log has come.  A host writes
down what it has learned of the others' logs when it loses contact with one of them, and every few
rounds.  A link carries messages only after its two ends have met without an objection.

Only runs in which disks are lost use this: elsewhere every link is open from the start.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final, Protocol

from comitia.kernel import NodeId, View
from comitia.kernel.admission import Admission, Disk, DiskIdentity, Introduction, without_marks
from comitia.sim.host import Host
from comitia.sim.rng import Rng

DIAL_INTERVAL: Final = 50
"""How often hosts that have not met dial each other, in parts of the cluster's patience / 1,000."""
REPORT_EVERY: Final = 6
"""Every this many rounds, hosts tell those they have met how far their logs have come."""
SAVE_EVERY: Final = 5
"""Each time this many such reports were sent, the hosts write down what they heard."""


class LinkControl(Protocol):
    """The part of `FaultInjector` that admission uses."""

    pairs: set[tuple[NodeId, NodeId]]
    wires: dict[NodeId, int]

    def link(self) -> None: ...
    def stop(self, host: Host) -> None: ...


class AdmissionEnvironment(Protocol):
    """The part of `Simulation` that admission uses."""

    seed: int
    time: int
    faults_on: bool
    hosts: dict[NodeId, Host]
    stopped: dict[NodeId, int]
    disk_replaced: set[NodeId]
    view: Callable[[Any], View]

    @property
    def injector(self) -> LinkControl: ...
    def start(self, host: Host) -> None: ...
    def let_in(self, host: Host, peer: NodeId) -> None: ...
    def note(self, kind: str, host: NodeId, text: str) -> None: ...
    def later(self, mean: int, call: Callable[[Any], None], argument: Any, rng: Rng) -> None: ...


class SimulatedAdmission:
    """The papers of all hosts, and which hosts have met."""

    def __init__(self, sim: AdmissionEnvironment, initial_members: Iterable[NodeId]) -> None:
        self.sim, self.initial_members = sim, tuple(initial_members)
        self.rng = Rng(sim.seed, "meetings")
        self.drawn = self.rounds = 0
        self.identities = {id: self.new_identity(id) for id in sim.hosts}
        """The papers on each host's disk."""
        self.running: dict[NodeId, Admission] = {}
        self.unadmitted = {(src, to) for src in sim.hosts for to in sim.hosts if src != to}
        """Pairs of hosts of which the second has not accepted the first, in their present lives."""

    def new_identity(self, id: NodeId) -> DiskIdentity:
        """Return the papers of an empty disk."""
        self.drawn += 1
        return DiskIdentity(b"disk %d of n%d" % (self.drawn, id))

    def bootstrap(self) -> None:
        """Found a cluster: all members meet before anything else happens."""
        for host in self.sim.hosts.values():
            self.start(host)
        while self.unadmitted or any(admission.founding for admission in self.running.values()):
            for src in self.running:
                for to in self.running:
                    if src != to:
                        self.handshake(src, to)

    def start(self, host: Host) -> bool:
        """Begin the process of `host`; return whether its node may start."""
        self.ended(host)  # a node that waits for its cluster may be started again as well
        id = host.id
        initial_members = self.initial_members if id in self.initial_members else ()
        admission = Admission(id, "sim", self.identities[id], initial_members)
        self.drawn += 1  # later processes have greater ids
        if admission.start(host.mark, self.drawn.to_bytes(8, "big")) is not None:
            return False
        self.running[id] = admission
        self.save(id)
        return not admission.founding

    def ended(self, host: Host) -> None:
        """The process of `host` has ended: hosts that it had dialled notice, and save their
        papers.
        """
        if self.running.pop(host.id, None) is not None:
            for id in self.running:
                if (host.id, id) not in self.unadmitted and self.awake(id):
                    self.save(id)
            for id in self.sim.hosts:
                if id != host.id:
                    self.unadmitted |= {(id, host.id), (host.id, id)}
            self.sim.injector.link()

    def save(self, id: NodeId) -> None:
        """Write the knowledge of the process of `id` to its disk."""
        self.identities[id] = self.running[id].identity

    def awake(self, id: NodeId) -> bool:
        """Return whether the process of `id` runs and is not paused."""
        return id in self.running and self.sim.stopped[id] <= self.sim.time

    def round(self, _: None = None) -> None:
        """Dial the hosts not met yet; now and then report to the others, and write down."""
        self.rounds += 1
        for src, to in sorted(self.unadmitted):
            if self.awake(src) and self.awake(to) and self.reaches(src, to):
                self.handshake(src, to)
        for id in sorted(self.running):
            if self.rounds % REPORT_EVERY == 0 and self.awake(id):
                self.send_progress(id)
            if self.rounds % (REPORT_EVERY * SAVE_EVERY) == 0 and self.awake(id):
                self.save(id)
        for id, admission in sorted(self.running.items()):
            if self.sim.hosts[id].node is None and not admission.founding:
                self.sim.start(self.sim.hosts[id])  # the host was waiting for that
        # When no more goes wrong, and all have met, nothing new can be learnt.
        if self.sim.faults_on or any({*pair} <= self.running.keys() for pair in self.unadmitted):
            self.sim.later(DIAL_INTERVAL, self.round, None, self.rng)

    def reaches(self, src: NodeId, to: NodeId) -> bool:
        """Return whether the two can shake hands, which needs both directions."""
        cut, wires = self.sim.injector.pairs, self.sim.injector.wires
        return (src, to) not in cut and (to, src) not in cut and wires[src] == wires[to]

    def handshake(self, src: NodeId, to: NodeId) -> None:
        """`src` dials `to`: first `to` hears `src`, then `src` hears `to`."""
        if self.accepts(to, src, self.introduction_of(src)) and self.accepts(
            src, to, self.introduction_of(to), True
        ):
            self.unadmitted.discard((src, to))
            self.sim.injector.link()
            if src in self.sim.disk_replaced:
                self.sim.let_in(self.sim.hosts[src], to)

    def introduction_of(self, id: NodeId) -> Introduction:
        """Return how `id` introduces itself at this moment."""
        host, admission = self.sim.hosts[id], self.running[id]
        admission.mark = host.mark
        if host.node is not None:
            view = self.sim.view(host.node)
            admission.members = frozenset((*view.voters, *view.learners))
        return admission.introduction()

    def send_progress(self, src: NodeId) -> None:
        """`src` tells the hosts it has met how far its log is; the report takes time to arrive."""
        intro = self.introduction_of(src)
        for to in sorted(self.running):
            if to != src and (src, to) not in self.unadmitted:
                report = src, to, self.running[src], self.running[to], intro
                self.sim.later(20, self.receive_progress, report, self.rng)

    def receive_progress(
        self, report: tuple[NodeId, NodeId, Admission, Admission, Introduction]
    ) -> None:
        """Such a report arrives, if the connection is still the same."""
        src, to, sender, receiver, intro = report
        same = self.running.get(src) is sender and self.running.get(to) is receiver
        if not same or (src, to) in self.unadmitted or not self.reaches(src, to):
            return
        if self.awake(to) and not self.accepts(to, src, intro):
            self.unadmitted |= {(src, to), (to, src)}
            self.sim.injector.link()

    def accepts(self, id: NodeId, peer: NodeId, intro: Introduction, dialled: bool = False) -> bool:
        """`peer` introduces itself to `id`; return whether they talk (`net.disk.identity`)."""
        admission = self.running.get(id)
        if admission is None:
            return False  # it has learned from this greeting that it must stop
        refusal = admission.refusal(peer, intro, dialled)
        if refusal is None:
            before = without_marks(admission.identity)
            admission.met(peer, intro, dialled)
            if without_marks(admission.identity) != before:
                self.save(id)
            return True
        if refusal.outdated == id:
            admission.outdated(intro)
            self.save(id)
            self.sim.note("note", id, refusal.reason)
            self.sim.injector.stop(self.sim.hosts[id])
        return False

    # Facts that only the simulation knows.

    def knows(self, id: NodeId, of: NodeId, disk: bytes) -> Disk | None:
        """Return the entry on the disk of `id` about that `disk` of n`of`."""
        found = dict(self.identities[id].known).get(of)
        return found if found is not None and found.id == disk else None
