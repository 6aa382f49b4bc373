"""The questions that all parts of the planner ask about the servers."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from comitia.failover.planning.actions import Decision, Plan
from comitia.failover.planning.observation import Observation, Survey
from comitia.failover.planning.topology import Member, Policy, Role, Topology

ACK_SET_SIZE = 2
"""A failover needs every member, so each further one would make it less likely to be possible."""


class Situation:
    """The planner's whole input."""

    def __init__(self, topology: Topology, survey: Survey, policy: Policy) -> None:
        self.topology, self.survey, self.policy = topology, survey, policy
        self.seen = survey.seen
        self.primary = survey.seen.get(topology.primary)
        self.replicas = {n: each for n, each in survey.seen.items() if n != topology.primary}

    def decide(self, text: str, step: str = "", **changes: Any) -> Plan:
        """Return the plan to commit the topology with `changes`."""
        return Plan(Decision(replace(self.topology, **changes), text, step))

    def role(self, name: str) -> Role:
        """Return the role that the operator has given to `name`."""
        return self.policy.roles.get(name, "candidate")

    def verified(self) -> bool:
        """Return whether a member is seen to hold the controller's last write on the primary."""
        probes, seen = self.survey.probes, self.seen
        return any(
            (seen[name].executed | seen[name].received).covers(probes[name])
            for name in self.topology.members
            if name in seen and name in probes
        )

    def unreachable(self, name: str) -> bool:
        """Return whether `name` is known not to answer, or is no longer among the servers."""
        survey = self.survey
        return name in survey.down or name in survey.silent or name not in self.policy.servers

    def unobservable(self, name: str) -> bool:
        """Return whether `name` is unreachable, or alive but unable to tell its state."""
        return self.unreachable(name) or name in self.survey.failing

    def hears(self, name: str) -> bool:
        """Return whether the replica `name` gets events or heartbeats from its source."""
        found = self.seen.get(name)
        return found is not None and found.connected and name not in self.survey.deaf

    def follows(self, name: str) -> bool:
        """Return whether `name` receives and applies the primary's writes."""
        found = self.seen.get(name)
        return (
            found is not None
            and found.source == self.topology.primary
            and found.applying
            and self.hears(name)
        )

    def errant(self, name: str) -> bool:
        """Return whether the replica `name` has transactions of its own that the primary lacks.

        Whatever it wrote as an earlier primary and the cluster kept is part of the floor.
        """
        found = self.seen[name]
        kept = any(each.covers(found.written) for each in self.topology.floor)
        return name != self.topology.primary and (found.damaged or not kept)

    def diverged(self, name: str) -> bool:
        """Return whether the replica `name` has any transaction that the primary lacks."""
        if self.errant(name):
            return True
        if self.primary is None or name in self.topology.members or self.follows(name):
            return False  # it may be ahead of the primary's last observation
        found, logged = self.seen[name], self.primary.logged
        return not (logged.covers(found.logged) and logged.covers(found.received))

    def lacks_own_writes(self, name: str) -> bool:
        """Return whether the replica `name` must fetch writes from its own time as the primary.

        MariaDB's recovery may drop writes that a replica has received.  Unless the server then
        acknowledges, it skips them without an error, and its position hides the gap.
        """
        found, primary = self.seen[name], self.primary
        return primary is not None and found.executed.lacks_any_of(found.skipped_id, primary.logged)

    def flaw(self, name: str) -> str:
        """Return what keeps `name` from acknowledging writes and from becoming the primary."""
        found = self.seen[name]
        if found.damaged:
            return "cloning it has failed"
        if self.errant(name):
            return f"it has transactions that the primary lacks ({found.written})"
        if found.unfit or found.error:
            return found.unfit or f"its replication has failed: {found.error}"
        if self.primary is not None and found.version < self.primary.version:
            return "its version is older than the primary's"
        return ""

    def same_site(self, name: str, other: str) -> bool:
        """Return whether two servers are in the same data centre."""
        return (name in self.policy.site) == (other in self.policy.site)

    def ack_set_for(self, primary: str) -> tuple[Member, ...]:
        """Return the ack set with which `primary` begins its epoch."""
        new = self.seen[primary]
        able = [
            Member(name, found.boot)
            for name, found in self.seen.items()
            if name != primary
            and found.read_only
            and not (found.unfit or found.error or self.errant(name))
            and found.version >= new.version
            and self.same_site(name, primary)
            and new.executed.covers(found.logged)
            and new.executed.covers(found.received)
        ]
        return tuple(able[:ACK_SET_SIZE])

    def intact(self, primary: Observation) -> bool:
        """Return whether the primary still has every write that it has acknowledged."""
        return primary.boot == self.topology.boot or primary.crash <= self.topology.crash
