"""Changes the members of a running cluster, in steps that may be interrupted and repeated.

A new member first joins as a learner, then catches up, and only then votes; the member that it
replaces keeps voting until then.  So no step needs a larger quorum than the cluster had before.

The argument `nodes` holds the HTTP addresses of some nodes of the cluster.  The `plan_` functions
check a change and describe it, but change nothing until the caller executes the `Plan`.  The
argument `without` names the services that a change may leave with too few intact copies.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import NamedTuple

from comitia.clients.untrusted import printable
from comitia.kernel import QuorumRule
from comitia.node.admin.status import NodeStatus
from comitia.node.intact_copies import risk_remedies
from comitia.ops.admin_requests import ChangeOutcomeUnknown, ChangeRejected, request_change
from comitia.ops.byzantine.tolerance import describe_size
from comitia.ops.byzantine.votes import shared
from comitia.ops.errors import OperationError
from comitia.ops.leadership import confirmed_replicas, find_coordinator
from comitia.ops.quorum_report import describe_rule, zones_of
from comitia.quorums.rules import rule_after, system_of
from comitia.quorums.survival import survival

POLL_S = 0.2
CHANGE_S = 60.0
"""How long to wait for a change to take effect after its request has timed out."""
STALLED_S = 60.0
"""Adding a member fails if the member makes no progress for this long while it catches up."""
ROUND_S = 3.0
"""A learner has caught up once it reaches the commit index of at most this long ago."""

OnProgress = Callable[[str], None]
"""A callback that receives one line of text about the progress of a change."""


class MembershipError(OperationError):
    """A membership change is impossible, or has stopped halfway.  In the latter case it can be run
    again.
    """


class LearnersUnsupported(MembershipError):
    """The protocol has no learners: a new member votes at once, or cannot join at all."""


class MemberInfo(NamedTuple):
    """One member of a cluster, with the address at which its peers reach it."""

    id: int
    learner: bool
    address: str


class Plan(NamedTuple):
    """A membership change that has been checked, but not executed yet."""

    description: str
    """The change and its consequences, for the operator to confirm."""
    execute: Callable[[], None]
    """Applies the change and waits until it has taken effect.  Raises OperationError."""


def list_members(nodes: tuple[str, ...]) -> list[MemberInfo]:
    """Return the voters and learners in the order of their IDs.  Raises ClusterUnreachable."""
    return members_in(*find_coordinator(nodes))


def members_in(status: NodeStatus, at: str) -> list[MemberInfo]:
    """Return the members in the `status` of the node whose HTTP address is `at`."""
    addresses = {peer.node: peer.address for peer in status.peers}
    addresses[status.node] = status.address or f"(asked at {at})"  # older versions omit it
    return [
        MemberInfo(id, id in status.learners, addresses.get(id, ""))
        for id in sorted({*status.voters, *status.learners})
    ]


def plan_addition(
    nodes: tuple[str, ...], id: int, address: str | None, on_progress: OnProgress, *, learner: bool
) -> Plan:
    """Plan to add node `id`, whose peer address is `address`.  Raises OperationError."""
    status, _ = find_coordinator(nodes)
    if id in status.voters or (learner and id in status.learners):
        raise MembershipError(f"n{id} is a member already")
    if learner:
        addresses = {} if address is None else {id: address}
        return Plan(
            f"add n{id} as a learner, which does not vote",
            partial(change_members, nodes, status.voters, {*status.learners, id}, addresses),
        )
    return Plan(
        f"add n{id}; {_with_one_more_voter(status, id)}",
        partial(add_voter, nodes, id, address, on_progress),
    )


def plan_promotion(nodes: tuple[str, ...], id: int, on_progress: OnProgress) -> Plan:
    """Plan to make the learner `id` a voter once it has caught up.  Raises OperationError."""
    status, _ = find_coordinator(nodes)
    if id not in status.learners:
        raise MembershipError(f"n{id} is not a learner")
    return Plan(
        f"make n{id} a voter; {_with_one_more_voter(status, id)}",
        partial(add_voter, nodes, id, None, on_progress),
    )


def plan_demotion(nodes: tuple[str, ...], id: int, without: Collection[str] = ()) -> Plan:
    """Plan to make the voter `id` a learner.  Raises OperationError."""
    status, _ = find_coordinator(nodes, leaving=id)
    if id not in status.voters:
        raise MembershipError(f"n{id} is not a voter")
    voters, learners = set(status.voters) - {id}, {*status.learners, id}
    if not voters:
        raise MembershipError(f"n{id} is the only voter")

    def demote() -> None:
        try:
            change_members(nodes, voters, learners, leaving=id, without=without)
        except LearnersUnsupported as error:
            raise LearnersUnsupported(
                f"{status.protocol} has no learners, so n{id} remains a voter"
            ) from error

    consequences = _with_fewer_voters(status, voters, learners, without)
    return Plan(f"make n{id} a learner; {consequences}", demote)


def _with_one_more_voter(status: NodeStatus, id: int) -> str:
    voters = {*status.voters, id}
    text = f"there will be {len(voters)} voters, {_tolerance(status, voters)}"
    if status.led and status.rule is not None:
        text += f"\n  the vote of n{id} will not count until `comitia quorums set` names it"
    return text


def _with_fewer_voters(
    status: NodeStatus, voters: set[int], learners: set[int], without: Collection[str]
) -> str:
    """Say what remains after a change to these members.  Raises MembershipError."""
    copies = status.copies
    tolerance = _tolerance(status, voters, voters.intersection(status.failed))
    if copies.impaired:
        system = system_of(voters, _rule_with(status, voters))
        endangered = copies.endangered_by_members(status.voters, voters, learners, system)
        if not set(endangered).issubset(without):
            raise MembershipError(copies.refusal(endangered), *risk_remedies(endangered))
    unhealthy = [id for id in sorted(voters) if f"n{id}" in status.troubles]
    lines = [
        f"{len(voters)} voters remain, {tolerance}",
        *(f"n{id} is in trouble: {status.troubles[f'n{id}']}" for id in unhealthy),
    ]
    for id in {*status.voters, *status.learners} - voters - learners:
        lines += warnings_for_leaving(status, id)
    return "\n  ".join(lines)


def warnings_for_leaving(status: NodeStatus, id: int) -> list[str]:
    """Return a line for each service that no member but `id` is known to have intact."""
    copies = status.copies
    return [
        f"WARNING: {copies.describe(service)}: keep what is left of the data directory of n{id}"
        for service in copies.impaired
        if copies.current_holders(service) <= {id}
    ]


def _rule_with(status: NodeStatus, voters: set[int]) -> QuorumRule | None:
    try:
        return rule_after(status.rule, status.voters, voters) if status.led else None
    except ValueError as error:
        raise MembershipError(str(error)) from error


def _tolerance(status: NodeStatus, voters: set[int], unhealthy: Collection[int] = ()) -> str:
    """Say what the cluster survives after a change to `voters`.  Raises MembershipError."""
    if status.quorum:
        return describe_size(status, len(voters), len(unhealthy))
    rule = _rule_with(status, voters)
    system = system_of(voters, rule)
    survives = survival(system, zones_of(status, voters), unhealthy)
    lines = [f"{max(0, status.copies.failures_tolerated(system, unhealthy))} of them may fail"]
    if status.rule is not None or status.zones:
        lines += [f"quorums: {describe_rule(rule)}", *survives.lines()]
    return "\n  ".join(lines)


def plan_key_recovery(nodes: tuple[str, ...], id: int) -> Plan:
    """Plan to make a PBFT cluster accept the new key of member `id`.  Raises OperationError."""
    status, _ = find_coordinator(nodes, leaving=id)
    if id not in status.voters:
        raise MembershipError(f"n{id} is not a member")
    if not status.quorum:
        raise MembershipError(f"members of {status.protocol} sign nothing: they have no keys")
    return Plan(
        f"stop accepting signatures made with older keys of n{id}",
        partial(change_members, nodes, status.voters, status.learners, leaving=id),
    )


def plan_removal(nodes: tuple[str, ...], id: int, without: Collection[str] = ()) -> Plan:
    """Plan to remove the member `id`.  Raises OperationError."""
    status, _ = find_coordinator(nodes, leaving=id)
    voters, learners = set(status.voters) - {id}, set(status.learners) - {id}
    if id not in (*status.voters, *status.learners):
        raise MembershipError(f"n{id} is not a member")
    if not voters:
        raise MembershipError(f"n{id} is the only voter")
    return Plan(
        f"remove n{id}; {_with_fewer_voters(status, voters, learners, without)}",
        partial(change_members, nodes, voters, learners, leaving=id, without=without),
    )


def change_members(
    nodes: tuple[str, ...],
    voters: Iterable[int],
    learners: Iterable[int],
    addresses: Mapping[int, str] | None = None,
    leaving: int = 0,
    without: Collection[str] = (),
) -> None:
    """Set the voters and learners, and wait until the change has taken effect.

    `addresses` has the peer addresses of new members.  `leaving` is a member that should not be
    asked to coordinate the change.  Raises OperationError.
    """
    status, at = find_coordinator(nodes, leaving)
    wanted = sorted(voters), sorted(learners)
    body: dict[str, object] = {
        "voters": wanted[0],
        "learners": wanted[1],
        "places": addresses or {},
    }
    body |= accepted_risks(status, without)
    if status.quorum and wanted[1]:
        raise LearnersUnsupported("PBFT has no learners: add it as a voter")
    try:
        if status.quorum:
            _request_from_all(nodes, body, leaving)
        else:
            request_change(at, "/members", body)
    except ChangeOutcomeUnknown:
        if status.quorum and sorted(status.voters) == wanted[0]:
            raise  # no status shows whether the replicas have accepted a new key
        deadline_s = time.monotonic() + CHANGE_S
        while (sorted(status.voters), sorted(status.learners)) != wanted:
            if time.monotonic() > deadline_s:
                raise
            time.sleep(POLL_S)
            status, _ = find_coordinator(nodes, leaving)
    except ChangeRejected as error:
        if status.quorum:
            raise  # a single replica may have written a part of the text
        if "no learners" in str(error):
            raise LearnersUnsupported(str(error)) from error
        if "does not serve Reconfigure" in str(error):
            raise MembershipError(
                f"{status.protocol} cannot change its members; make a new cluster from the "
                "remaining data: stop all nodes, then comitia rescue"
            ) from error
        raise


def accepted_risks(leader: NodeStatus, without: Collection[str]) -> dict[str, list[str]]:
    """Return the field `without` of a request, unless the leader's version checks no copies."""
    return {"without": sorted(without)} if without and leader.copies.members else {}


def _request_from_all(nodes: tuple[str, ...], body: object, leaving: int) -> None:
    """Send a membership change to every voter of a Byzantine cluster.

    Each voter must get the request directly, because it does not trust other members to relay it.
    The change is done if f + 1 voters confirm it.  Raises ChangeRejected if f + 1 reject it, and
    otherwise ChangeOutcomeUnknown.
    """
    replicas, where = confirmed_replicas(nodes)
    voters = [id for id in replicas.agreed.voters if id in where and id != leaving]

    def request(id: int) -> OperationError | None:
        try:
            request_change(where[id], "/members", body)
        except (ChangeRejected, ChangeOutcomeUnknown) as error:
            return error
        return None

    with ThreadPoolExecutor(len(where)) as threads:
        outcomes = dict(zip(voters, threads.map(request, voters), strict=True))
    errors = {id: error for id, error in outcomes.items() if error is not None}
    if len(outcomes) - len(errors) >= replicas.needed:
        return
    rejections = [str(error) for error in errors.values() if isinstance(error, ChangeRejected)]
    if common := shared(rejections, replicas.needed):
        raise ChangeRejected(common[0])
    failure = ChangeRejected if len(rejections) >= replicas.needed else ChangeOutcomeUnknown
    reasons = (f"n{id}: {printable(str(error))}" for id, error in errors.items())
    raise failure("\n  ".join([f"fewer than {replicas.needed} replicas confirm it", *reasons]))


def tolerated_faults(status: NodeStatus, voters: int) -> int:
    """Return how many faulty members a cluster with this number of `voters` tolerates, under the
    protocol that `status` reports and without a quorum rule.
    """
    return (voters - 1) // (3 if status.quorum else 2)


def check_changeable(nodes: tuple[str, ...], leaving: int = 0) -> None:
    """Raise OperationError if the cluster cannot change its membership at present.

    To find out, request a membership change that keeps all members as they are.
    """
    status, _ = find_coordinator(nodes, leaving)
    change_members(nodes, status.voters, status.learners, leaving=leaving)


def add_voter(
    nodes: tuple[str, ...],
    id: int,
    address: str | None,
    on_progress: OnProgress,
    leaving: int = 0,
    without: Collection[str] = (),
) -> None:
    """Add node `id`, whose peer address is `address`, as a voter.  Raises OperationError.

    If `leaving` is given, the new node replaces that member.  If `leaving` is only a learner, the
    new node becomes a learner too.
    """
    addresses = {} if address is None else {id: address}
    status, _ = find_coordinator(nodes, leaving)
    if id not in (*status.voters, *status.learners):
        try:
            change_members(nodes, status.voters, {*status.learners, id}, addresses, leaving)
        except LearnersUnsupported:
            if leaving in status.voters and not status.led:
                # This protocol changes one member at a time, so remove the failed one first.
                change_members(nodes, set(status.voters) - {leaving}, (), leaving=leaving)
        else:
            on_progress(f"n{id} is catching up, and does not vote yet")
    status, _ = find_coordinator(nodes, leaving)
    if id in status.learners:
        await_catch_up(nodes, id, on_progress, leaving)
    status, _ = find_coordinator(nodes, leaving)
    voters, learners = set(status.voters), set(status.learners)
    if leaving in learners:
        change_members(nodes, voters, learners - {leaving}, leaving=leaving, without=without)
    else:
        change_members(
            nodes, {*voters, id} - {leaving}, learners - {id}, addresses, leaving, without
        )


def await_catch_up(
    nodes: tuple[str, ...], id: int, on_progress: OnProgress, leaving: int = 0
) -> None:
    """Wait until the learner `id` has caught up.  Raises OperationError if it stalls."""
    status, _ = find_coordinator(nodes, leaving)
    target, round_began_s = status.committed, time.monotonic()
    previous, advanced_s, reported_s = -1, round_began_s, round_began_s
    while True:
        now_s, committed = time.monotonic(), _commit_index(status, id)
        if committed is None or committed >= target:
            if committed is None or now_s - round_began_s <= ROUND_S:
                return
            target, round_began_s = status.committed, now_s
        # The commit index stands still while a snapshot travels, which takes long with files.
        copying = any(peer.progressing for peer in status.peers if peer.node == id)
        if committed != previous or copying:
            previous, advanced_s = committed or 0, now_s
        elif now_s - advanced_s > STALLED_S:
            reason = status.troubles.get(f"n{id}", "see its log")
            raise MembershipError(
                f"n{id} has stopped catching up ({reason}) and has no vote yet: repeat this "
                f"command, or comitia members remove n{id}"
            )
        if now_s - reported_s > 2:
            reported_s = now_s
            note = ", and is receiving a snapshot" if copying else ""
            on_progress(f"n{id} has {committed:,} of {status.committed:,} slots{note}")
        time.sleep(POLL_S)
        status, _ = find_coordinator(nodes, leaving)


def _commit_index(status: NodeStatus, id: int) -> int | None:
    """Return the commit index of the peer `id`; None if its version does not report one."""
    return next((peer.committed for peer in status.peers if peer.node == id), 0)
