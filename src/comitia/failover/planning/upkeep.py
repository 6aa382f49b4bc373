"""The upkeep under a live primary: compares each server with the topology, and corrects it."""

from __future__ import annotations

from comitia.failover.planning.actions import (
    Action,
    Admit,
    Arm,
    Demote,
    Evict,
    Fence,
    Follow,
    Plan,
    Promote,
    Rebuild,
    Restart,
)
from comitia.failover.planning.observation import Observation
from comitia.failover.planning.situation import ACK_SET_SIZE, Situation
from comitia.failover.planning.topology import Member


class Upkeep(Situation):
    """Maintains the ack set, the primary's settings and the replicas' connections."""

    def maintain(self, primary: Observation) -> Plan:
        """Return the next plan, given the observation of a primary that has not restarted."""
        topology = self.topology
        if plan := self._protection(primary) or self._raise_floor(primary):
            return plan
        if primary.read_only or primary.source:
            copiers = [name for name, found in self.replicas.items() if not found.acknowledges]
            replicas = tuple(dict.fromkeys((*topology.members, *copiers)))
            return Plan(actions=(Promote(topology.primary, replicas),))
        actions: dict[str, Action] = {}
        leaving = set()
        for member in topology.ack_set:
            if not (reason := self._reason_to_leave(member)):
                continue
            if member.name not in primary.admitted:
                return self._remove(member, reason, primary)
            # It may only seem dead.  It must be unable to acknowledge before it stops counting.
            actions.setdefault(topology.primary, Evict(topology.primary, member.name))
            leaving.add(member.name)
        if plan := self._recruit() or self._rejoined():
            return plan
        if arm := self._arm(primary):
            actions.setdefault(arm.server, arm)
        for name, found in self.replicas.items():
            if name not in leaving and (action := self._correct(name, found, primary)):
                actions.setdefault(action.server, action)
        return Plan(actions=tuple(actions.values()))

    # -- whether commits wait for a replica --

    def exposure(self, primary: Observation) -> str:
        """Return why a write that the primary acknowledges now may be lost with it."""
        if self.policy.alone == "accept" and not self.topology.ack_set:
            return "no replica can acknowledge writes, and --alone accept lets them continue"
        if primary.strangers:
            return "a replica that is not among the servers acknowledges writes"
        if primary.semi_sync != "strict":
            return "its commits do not wait for a replica"
        return primary.unfit

    def _protection(self, primary: Observation) -> Plan | None:
        topology, exposure = self.topology, self.exposure(primary)
        if topology.protected and exposure and not primary.read_only:
            return self.decide(f"{topology.primary} is unprotected: {exposure}", protected=False)
        if topology.protected or exposure or primary.source:
            return None
        # Controllers that have lost their data find replicas that acknowledge outside the ack set.
        if outsiders := primary.admitted.difference(topology.members):
            return self._recruit() or Plan(actions=(Evict(topology.primary, min(outsiders)),))
        return self.decide(
            f"{topology.primary} is protected: every commit waits for a replica",
            protected=True,
            floor=(primary.logged,),
            bypassed=primary.bypassed,
        )

    def _raise_floor(self, primary: Observation) -> Plan | None:
        """Record the transactions that a failover must keep although no member may report them."""
        topology = self.topology
        if topology.protected and primary.bypassed != topology.bypassed:
            return self.decide(
                f"{topology.primary} has answered a cancelled commit without a replica; "
                f"a failover now needs {primary.logged}",
                floor=(primary.logged,),
                bypassed=primary.bypassed,
            )
        for name, found in self.replicas.items():
            # The usual repair of errant transactions: empty ones with their GTIDs on the primary.
            if self.errant(name) and not found.damaged and primary.executed.covers(found.written):
                text = f"{topology.primary} now has the transactions of {name} ({found.written})"
                return self.decide(text, floor=(*topology.floor, found.written))
        return None

    def _arm(self, primary: Observation) -> Arm | None:
        topology = self.topology
        if topology.protected:
            return None
        if not topology.ack_set:
            release = self.policy.alone == "accept" and primary.semi_sync == "strict"
            return Arm(topology.primary, strict=False) if release else None
        # In two steps, so that taking over running servers never blocks their writes.
        if primary.semi_sync == "off":
            return Arm(topology.primary, strict=False)
        if primary.semi_sync == "lenient" and any(map(self.acknowledging, topology.members)):
            return Arm(topology.primary, strict=True)
        return None

    def acknowledging(self, name: str) -> bool:
        """Return whether the replica `name` acknowledges the primary's writes."""
        found = self.seen.get(name)
        return (
            found is not None
            and found.managed
            and found.acknowledges
            and not found.lapsed
            and self.follows(name)
        )

    # -- the ack set --

    def _reason_to_leave(self, member: Member) -> str:
        name, found = member.name, self.seen.get(member.name)
        if found is None:
            reason = "it does not answer" if self.unobservable(name) else ""
        elif found.boot != member.boot:
            return "it has restarted"
        elif found.discards and found.source == self.topology.primary:
            return "it must discard its relay log"
        elif flaw := self.flaw(name):
            return flaw
        elif self.lacks_own_writes(name):
            return ""
        elif not self._has_place(name, self.topology.members.index(name)):
            reason = "it is not needed there"
        else:
            pointed = found.receiving and found.source == self.topology.primary
            deaf = pointed and name in self.survey.deaf
            reason = "it does not hear the primary" if deaf else ""
        # If no replica hears the primary, the fault is probably the primary's, and a failover will
        # need the ack set as it is.
        if self.policy.alone == "accept" or any(map(self.follows, self.replicas)):
            return reason
        return ""

    def _remove(self, member: Member, reason: str, primary: Observation) -> Plan:
        return self.decide(
            f"{member.name} leaves the ack set: {reason}",
            ack_set=tuple(each for each in self.topology.ack_set if each != member),
            # The member may have been the only one to receive any of these writes.
            floor=(primary.logged,),
        )

    def _has_place(self, name: str, members_before: int) -> bool:
        return members_before < ACK_SET_SIZE and self.same_site(name, self.topology.primary)

    def _recruit(self) -> Plan | None:
        topology = self.topology
        for name, found in self.replicas.items():
            if (
                name not in topology.members
                and (self._has_place(name, len(topology.ack_set)) or self.lacks_own_writes(name))
                and found.read_only
                and not (found.waiting or found.discards)
                and (not found.receiving or (self.hears(name) and not self._astray(found)))
                and not (self.flaw(name) or self.diverged(name))
            ):
                ack_set = (*topology.ack_set, Member(name, found.boot))
                return self.decide(f"{name} joins the ack set", ack_set=ack_set)
        return None

    def _rejoined(self) -> Plan | None:
        rebuildable = self.topology.rebuildable
        for name in rebuildable:
            others, found = tuple(each for each in rebuildable if each != name), self.seen.get(name)
            if self.follows(name) and not self.errant(name):
                return self.decide(f"{name} has rejoined as a replica", rebuildable=others)
            if found and not (found.read_only or found.offline) and found.semi_sync != "strict":
                # It has restarted without read_only, and may have the only copy of writes.
                text = f"{name} takes writes alone; only an operator may give up its data"
                return self.decide(text, rebuildable=others)
        return None

    # -- the replicas --

    def _correct(self, name: str, found: Observation, primary: Observation) -> Action | None:
        topology = self.topology
        if found.waiting or not found.read_only:
            return self._demote(name, found)
        rebuildable = name in topology.rebuildable and (found.clones or self.policy.hook)
        if rebuildable and (found.error or self.diverged(name)):
            return Rebuild(name, topology.primary)
        if self.diverged(name):
            return None
        member = name in topology.members
        if not member and self.lacks_own_writes(name):  # it must wait until it is a member
            return Fence(name, found.discards) if found.receiving or found.discards else None
        if not member and self._chained(found, name):
            return None
        if not member and self._astray(found):
            return Fence(name, start_applier=False)  # only then is it known whether it has diverged
        if name not in primary.admitted and (member or not found.acknowledges):
            return Admit(topology.primary, name)
        if member and primary.semi_sync == "off":
            return None  # MariaDB's replicas acknowledge only if the source asks when they connect
        repoint = found.source != topology.primary or not found.managed
        if repoint and found.source == topology.primary and not (found.connected or found.drained):
            # Only its login has changed, and its relay log may hold writes that it acknowledged.
            repoint = False
        running = found.receiving and found.applying and found.semi_sync == "off"
        if repoint or not running or found.acknowledges != member or found.lapsed:
            return Follow(name, topology.primary, member, repoint)
        return None

    def _demote(self, name: str, found: Observation) -> Action | None:
        if found.waiting and found.truncates:
            # Ending these commits would complete them, and the server would need a new copy of
            # all data.  They are invisible while they wait, and a crash drops them.
            if self.policy.hook:
                return Restart(name)
            if self.diverged(name):
                return None
        return Demote(name, disconnect=not found.source, force=bool(found.waiting))

    def _astray(self, found: Observation) -> bool:
        """Return whether a replica may be receiving writes that the primary does not have."""
        source = found.source
        return found.receiving and source != self.topology.primary and not self.follows(source)

    def _chained(self, found: Observation, name: str) -> bool:
        """Return whether `name` copies another replica that works, as its operator has set up."""
        source = found.source
        return (
            source != self.topology.primary
            and found.applying
            and self.hears(name)
            and source in self.policy.servers
            and not self.unreachable(source)
            and (source not in self.seen or self.follows(source))
        )
