"""The rehearsal of a failover: what would happen if the primary died now."""

from __future__ import annotations

import msgspec

from comitia.failover.planning.observation import Observation
from comitia.failover.planning.planner import Planner
from comitia.failover.planning.position import Position
from comitia.failover.planning.topology import CAUSES


class Rehearsal(msgspec.Struct, frozen=True, kw_only=True):
    """The failover that the controllers would perform now."""

    candidate: str = ""
    """The server that they would promote; empty if there is none."""
    followers: tuple[str, ...] = ()
    """The servers that could replicate from it."""
    obstacles: tuple[str, ...] = ()
    """What would keep writes from resuming.  Each one deserves an alarm."""
    remarks: tuple[str, ...] = ()
    """Limits that the operator has chosen, and why other servers are left out."""


def rehearse(now: Planner) -> Rehearsal:
    """Return what would happen if the primary died now; nothing if it is not working.

    Chance decides which replica receives the last write, so every member that may be promoted
    must have a follower, and not only the one that is named.
    """
    topology, policy = now.topology, now.policy
    if now.primary is None or topology.change is not None:
        return Rehearsal()
    foreign = {name: _foreign(found, now.primary) for name, found in now.replicas.items()}
    candidates = [n for n in now.candidates() if n in now.replicas and not now.diverged(n)]
    followers = {
        new: tuple(n for n in now.replicas if n != new and not _cannot_follow(now, n, new))
        for new in candidates
    }

    def rank(name: str) -> tuple[object, ...]:
        holds = all(foreign[name].covers(foreign[n]) for n in topology.members if n in foreign)
        return holds, now.follows(name), now.rank(name, len(followers[name]), policy.prefer)

    best = max(candidates, key=rank, default="")
    remarks = _limits(now)
    obstacles = [
        f"{name} has transactions that the primary lacks ({foreign[name]})"
        for name in candidates
        if foreign[name].ranges
    ]
    if obstacles and not now.primary.truncates:
        remarks.append(
            "if such transactions have changed no data, commit empty ones with their GTIDs on "
            f"{topology.primary}; otherwise restore that replica from a backup of the primary"
        )
    if topology.protected and (missing := now.missing_witness()):
        obstacles.append(missing)
    if not best:
        meant = [n for n in _acknowledgers(now, topology.primary) if now.role(n) == "candidate"]
        (obstacles if meant else remarks).append("no replica may be promoted")
    elif blocked := now.seen[best].blocked:
        obstacles.append(f"the promotion of {best} would wait: {blocked}")
    for new in (name for name in candidates if name == best or name in topology.members):
        meant = _acknowledgers(now, new)
        reasons = [
            f"{n} could not follow {new}: {why}"
            for n in meant
            if (why := _cannot_follow(now, n, new))
        ]
        waits = policy.alone == "wait" and len(reasons) == len(meant)
        (obstacles if waits else remarks).extend(reasons)
        if waits and not meant:
            remarks.append(f"commits on {new} would wait until {topology.primary} is back")
    busy = filter(now.busy, policy.servers)
    if not all(_rebuild_failure(now, name) for name in busy):  # the next observation will tell
        obstacles, remarks = [], remarks + obstacles
    return Rehearsal(
        candidate=best,
        followers=followers.get(best, ()),
        obstacles=tuple(obstacles),
        remarks=tuple(remarks),
    )


def _foreign(replica: Observation, primary: Observation) -> Position:
    """Return what only `replica` has.  The primary's own writes may be newer than its probe."""
    surplus = primary.logged.lacking(replica.executed) if primary.origin else []
    return Position.of(each for each in surplus if not each.written_by(primary.origin))


def _acknowledgers(now: Planner, new: str) -> list[str]:
    """Return the replicas that the operator means to acknowledge the writes of `new`."""
    replicas = (name for name in now.policy.servers if name != now.topology.primary)
    return [name for name in replicas if now.may_acknowledge(name, new)]


def _cannot_follow(now: Planner, name: str, new: str) -> str:
    found = now.seen.get(name)
    if found is None:
        return (now.busy(name) and _rebuild_failure(now, name)) or "it does not answer"
    if now.role(name) == "maintenance":
        return "it is in maintenance"
    if found.waiting or now.diverged(name):
        return "it has transactions that the primary lacks"
    if not now.can_fetch(name, new):
        return f"it needs transactions that {new} has purged"
    return f"its replication has failed: {found.error}" if found.error else found.blocked


def _rebuild_failure(now: Planner, name: str) -> str:
    """Return the last failure on a server that may be rebuilt: another attempt ends no alarm."""
    return now.survey.failures.get(name, "") if name in now.topology.rebuildable else ""


def _limits(now: Planner) -> list[str]:
    topology = now.topology
    limits = [f"{n} is not promoted: {why}" for n in now.replicas if (why := now.objection(n))]
    if topology.paused or (topology.ack_set and not topology.protected):
        state = "paused" if topology.paused else "unprotected"
        limits.append(f"there is no automatic failover while the group is {state}")
    for cause, text in CAUSES.items():
        if cause != "restarted" and (left_ms := now.cooldown_left_ms(cause)):
            limits.append(
                f"for {left_ms // 1000 + 1} s, a primary that {text} is replaced only after: "
                "comitia mysql resume"
            )
    return limits
