"""Injects disks that are lost or rolled back, and an operator who replaces the affected members.

With its disk, a member loses its commitments: votes, ballots, views, epochs, accepted values.  No
protocol survives a member that forgets these and carries on, so the others must refuse it
(`comitia.kernel.admission`).  A fault is injected only where that refusal is guaranteed, so any
violation is a bug:

- *No more disks are lost than the protocol tolerates*: a majority of the voters keeps its disk, and
  none is lost during a membership change.
- *The others know the disk*: each has saved which disk this member had and, for an older copy, that
  the disk has progressed since.  Otherwise they could not tell the copy from the disk.
- *The member cannot decide alone*: if it was the only voter when the copy was made, it would
  contact no other member.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

from comitia.kernel import NodeId, Reconfigure, Request, Slot
from comitia.kernel.admission import DiskIdentity
from comitia.kernel.stable_state import Values
from comitia.sim.admission import SimulatedAdmission
from comitia.sim.events import CHAOS
from comitia.sim.host import Host
from comitia.sim.rng import Rng

if TYPE_CHECKING:
    from comitia.sim.simulation import Simulation

COPIES = 3
"""The most backup copies that are kept of each disk."""


class DiskCopy(NamedTuple):
    """A copy of a disk, possibly made while its host was writing."""

    identity: DiskIdentity
    values: Values
    snapshots: dict[Slot, Any]
    mark: int


class DiskLossInjector:
    """Injects lost and rolled-back disks, and replaces the affected members as an operator does."""

    def __init__(self, sim: Simulation, admissions: SimulatedAdmission) -> None:
        self.sim, self.admissions = sim, admissions
        self.rng = Rng(sim.seed, "losses")
        self.copies: dict[NodeId, list[DiskCopy]] = {id: [] for id in sim.hosts}
        self.voters = frozenset(admissions.initial_members)
        """The members, as far as the operator knows."""
        self.target: frozenset[NodeId] | None = None
        """The voters that the operator has requested; None if no change is in flight."""
        self.unused = [id for id in sim.hosts if id not in self.voters]
        """The node IDs that have never been members, and are free for replacements."""

    @property
    def gone(self) -> set[NodeId]:
        """The hosts whose disk was replaced or that are permanently dead."""
        return self.sim.disk_replaced | self.sim.injector.dead

    def tolerable(self, host: Host) -> bool:
        """Return whether the cluster can tolerate losing the disk of `host` now."""
        lost = (self.gone | {host.id}) & self.voters
        spared = self.target is not None or host.id in self.gone or host.id not in self.voters
        return not spared and len(lost) <= (len(self.voters) - 1) // 2

    def others(self, host: Host) -> list[NodeId]:
        """Return the IDs of all hosts other than `host`, except those that are permanently dead or
        whose disk was replaced.
        """
        return [id for id in self.sim.hosts if id != host.id and id not in self.gone]

    def begin(self) -> None:
        """Start the periodic handshakes between hosts, and schedule the disk faults that are
        enabled for this run.
        """
        self.admissions.round()
        on, calm = self.sim.plan.faults, self.sim.plan.calm
        for name, mean, strike in (
            ("lost_disk", calm, self.do_lost_disk),
            ("old_disk", calm // 4, self.do_copy),
            ("old_disk", calm, self.do_old_disk),
            ("replace", 300, self.do_replace),
        ):
            if name in on:
                self.again((mean, strike))

    def again(self, what: tuple[int, Callable[[], None]]) -> None:
        """Schedule the next occurrence of the fault `what`, given as (mean interval, function)."""
        self.sim.later(what[0], self.strike, what, self.rng)

    def strike(self, what: tuple[int, Callable[[], None]]) -> None:
        """Inject the fault `what`, a pair (mean interval, function), and schedule its next
        occurrence.  Do nothing if fault injection has ended.
        """
        if self.sim.faults_on:
            what[1]()
            self.again(what)

    # Faults.

    def do_lost_disk(self) -> None:
        """Restart a random host with an empty disk but the same node ID.  Do nothing unless all
        other hosts would detect that the disk was replaced.
        """
        tolerable = [host for host in self.sim.hosts.values() if self.tolerable(host)]
        if not tolerable:
            return
        host = self.rng.choose(tolerable)
        disk = self.admissions.identities[host.id].disk
        if all(self.admissions.knows(id, host.id, disk) for id in self.others(host)):
            self.swap(host, None, {}, self.admissions.new_identity(host.id), 0)

    def do_copy(self) -> None:
        """Make a backup copy of the disk of a random host, possibly while it is writing.

        The copy may hold writes that are not synced yet.  Half of the time it is not atomic: the
        disk's identity is copied first, and the log some time later.
        """
        host = self.sim.hosts[self.rng.between(1, len(self.sim.hosts))]
        identity = self.admissions.identities[host.id]
        if self.rng.below(2):
            self.copy((host, identity))
        else:
            self.sim.later(300, self.copy, (host, identity), self.rng)

    def copy(self, begun: tuple[Host, DiskIdentity]) -> None:
        """Finish a backup of a host's disk by copying the host's current log and snapshots.
        `begun` is the pair (host, disk identity) that was copied when the backup began.
        """
        host, identity = begun
        count = self.rng.between(0, len(host.pending))
        values = host.pending[count - 1][0] if count else host.durable
        if values is not None and identity.disk == self.admissions.identities[host.id].disk:
            copies = self.copies[host.id]
            copies.append(DiskCopy(identity, values, dict(host.snapshots), host.mark + count))
            del copies[:-COPIES]

    def do_old_disk(self) -> None:
        """Restart a host with an older copy of its disk."""
        found = [
            (host, copy)
            for host in self.sim.hosts.values()
            if self.tolerable(host)
            for copy in self.copies[host.id]
            if self.is_known_to_be_old(host, copy)
        ]
        if found:
            host, copy = self.rng.choose(found)
            self.swap(host, copy.values, copy.snapshots, copy.identity, copy.mark)

    def is_known_to_be_old(self, host: Host, copy: DiskCopy) -> bool:
        """Return whether all other hosts could detect that the backup `copy` of `host`'s disk is
        outdated, because each has recorded a later state of that disk.

        This does not use `Admission`, the code under test: a bug there could otherwise suppress the
        very fault that would reveal it.
        """
        if self.alone(host, copy):
            return False
        last = copy.identity.lives[-1]
        for id in self.others(host):
            heard = self.admissions.knows(id, host.id, copy.identity.disk)
            # Later processes have greater ids.
            if heard is None or (heard.life, heard.mark) <= (last.id, copy.mark):
                return False
        return True

    def alone(self, host: Host, copy: DiskCopy) -> bool:
        """Return whether `host` was the cluster's only voter when the backup `copy` of its disk was
        made.
        """
        node = self.sim.make(host.id, host.options)
        assert host.restore is not None
        host.restore.restore(node, copy.values)
        return set(self.sim.view(node).voters) <= {host.id}

    def swap(
        self, host: Host, values: Values | None, snapshots: Any, identity: DiskIdentity, mark: int
    ) -> None:
        """Kill the process of `host`, replace its disk with one that has the given contents and
        `identity`, and schedule its restart.
        """
        sim = self.sim
        if host.node is not None:
            sim.crash(host, self.rng.between(0, len(host.pending)))
        sim.replace_disk(host, values, snapshots, mark)
        self.admissions.identities[host.id] = identity
        self.copies[host.id].clear()
        sim.at(1 + self.rng.waiting(sim.unit * 300), CHAOS, None, "restart", host)

    # The operator.

    def do_replace(self) -> None:
        """Request the next membership change that replaces members whose disks are lost.

        A change removes one such member, adds a spare host, or does both, until the cluster has its
        initial size again.
        """
        lost = sorted(self.voters & self.gone)
        if self.target is None and lost:
            self.target = self.voters - {self.rng.choose(lost)}
            # Without a log members come and go one at a time.
            at_once = self.rng.below(4) and not self.sim.workload.alone
            if at_once and self.unused:
                self.target |= {self.unused.pop(0)}
        elif self.target is None and len(self.voters) < self.sim.plan.voters and self.unused:
            self.target = self.voters | {self.unused.pop(0)}
        if self.target:
            self.ask(self.target)

    def ask(self, target: frozenset[NodeId]) -> None:
        """Ask a running member to change the set of voters to `target`.

        That member may crash before the change is made, so callers must repeat the request until it
        succeeds.
        """
        sim = self.sim
        asked = [sim.hosts[id] for id in sorted(self.voters & target - self.gone)]
        if not sim.workload.alone:
            asked = [host for host in sim.injector.leaders() if host.id not in self.gone]
        asked = [host for host in asked if host.node is not None]
        if asked:
            sim.tokens += 1
            sim.ask(self.rng.choose(asked), Reconfigure(-sim.tokens, target))

    def done(self, request: Request) -> None:
        """Handle the completion of an operator's `request`.  If it is the membership change in
        progress, adopt the new set of voters, and stop the lost hosts that it has removed.
        """
        if isinstance(request, Reconfigure) and request.voters == self.target:
            self.voters, self.target = self.target, None
            for id in sorted(self.gone - self.voters):
                self.sim.injector.stop(self.sim.hosts[id])
