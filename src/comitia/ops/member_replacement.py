"""Replaces a member that has lost its disk by a node with a new ID.

A node with an empty disk has forgotten its votes, so it must not rejoin under its old ID.
"""

from __future__ import annotations

import time
from collections.abc import Collection
from contextlib import suppress
from typing import NamedTuple

from comitia.clients.admin import status_of
from comitia.node.admin.status import NodeStatus
from comitia.ops.admin_requests import ChangeRejected, request_change
from comitia.ops.cluster_status import cluster_status
from comitia.ops.leadership import find_coordinator
from comitia.ops.membership import (
    POLL_S,
    MembershipError,
    OnProgress,
    add_voter,
    check_changeable,
    warnings_for_leaving,
)
from comitia.ops.placement import placement_in

START_S = 30.0
"""How long the successor may take to restart under its new ID."""
REFUSED_S = 3.0
"""How long a node that has just started may take to learn that its peers refuse it."""


class Successor(NamedTuple):
    """The node that replaces a lost member: its status and its HTTP address."""

    status: NodeStatus
    at: str


class Replacement(NamedTuple):
    """A planned replacement: the member `lost` leaves, and `successor` joins with the ID `new`."""

    lost: int
    successor: Successor
    new: int
    nodes: tuple[str, ...]

    @property
    def done(self) -> bool:
        """Whether an earlier run has completed this replacement already."""
        status, _ = find_coordinator(self.nodes, self.lost)
        return self.new in status.voters and self.lost not in (*status.voters, *status.learners)

    @property
    def description(self) -> str:
        """The planned steps and their risks, for the operator to confirm."""
        new_id = f"the empty node at {self.successor.at} becomes n{self.new}; "
        steps = (
            f"{new_id if self.new != self.successor.status.node else ''}n{self.new} catches up; "
            f"then it takes the place of n{self.lost}, which leaves for good"
        )
        status, _ = find_coordinator(self.nodes, self.lost)
        return "\n  ".join([steps, *warnings_for_leaving(status, self.lost)])

    def execute(self, on_progress: OnProgress, without: Collection[str] = ()) -> None:
        """Execute the steps that remain.  Raises OperationError."""
        if self.new != self.successor.status.node:
            self._assign_id()
        address = self.successor.status.address or None
        self._inherit_placement()  # first, because the swap makes the replacement `done`
        add_voter(self.nodes, self.new, address, on_progress, leaving=self.lost, without=without)

    def _inherit_placement(self) -> None:
        """Keep the zone and priority of a member that has only got a new disk and a new ID."""
        before, at = find_coordinator(self.nodes, self.lost)
        status, name = self.successor.status, f"n{self.lost}"
        renumbered = self.new != status.node or status.instead_of
        if renumbered and (name in before.zones or name in before.priorities):
            placement = placement_in(before, self.lost)
            values = {"zone": placement.zone, "priority": placement.priority}
            request_change(at, "/placement", {"node": self.new, "joining": True, **values})

    def _assign_id(self) -> None:
        """Give the successor its new ID, and wait until it has restarted under that ID."""
        at = self.successor.at
        deadline_s = time.monotonic() + REFUSED_S
        while True:
            try:
                request_change(at, "/number", {"number": self.new})
                break
            except ChangeRejected:
                if time.monotonic() > deadline_s:
                    raise
                time.sleep(POLL_S)
        deadline_s = time.monotonic() + START_S
        while time.monotonic() < deadline_s:
            with suppress(OSError):  # the node is restarting
                if status_of(at).node == self.new:
                    return
            time.sleep(POLL_S)
        raise MembershipError(
            f"{at} does not come back as n{self.new}: see its log, then repeat this command"
        )


def plan_replacement(
    nodes: tuple[str, ...], member: int, successor_id: int | None = None, address: str | None = None
) -> Replacement:
    """Find the node that is to replace `member`, and choose its ID.  Raises OperationError.

    The caller may name that node by `successor_id` or by its HTTP `address`.  By default it is the
    node that was started with the ID or at the address of `member`.
    """
    coordinator, _ = find_coordinator(nodes, leaving=member)
    if coordinator.quorum and successor_id is None:
        raise MembershipError(  # any replica could claim to be the successor
            f"name the successor with --with; if n{member} has only lost its disk, it rejoins by "
            "itself when you start it with an empty data directory"
        )
    check_changeable(nodes, member)
    members = {*coordinator.voters, *coordinator.learners}
    if address is None:
        successor = _find_successor(nodes, coordinator, member, successor_id)
    else:
        successor = _successor_at(address)
    status = successor.status
    lost = member
    if member not in members:
        # The configuration of a node that was replaced before still shows its first ID.
        lost = _predecessor_by_address(coordinator, successor) or member
    if successor_id not in (None, status.node):
        raise MembershipError(f"the node at {successor.at} is n{status.node}, not n{successor_id}")
    if status.node == lost and status.outside is None:
        free = coordinator.free
        raise MembershipError(
            f"n{lost} has its disk and takes part; to move it to another machine, start a node "
            f"there as n{free}: comitia members replace n{lost} --with n{free}"
        )
    needs_id = successor_id is None and status.outside is not None
    new = max(coordinator.free, status.free) if needs_id else status.node
    if new in coordinator.voters and lost in members:
        raise MembershipError(
            f"n{new} is a voter already, so it cannot take the place of n{lost}: start a node with "
            f"an empty data directory as n{coordinator.free}, and name it with --with; to go on "
            f"with one member less: comitia members remove n{lost}"
        )
    if coordinator.quorum:  # only the operator names the nodes that are trusted
        return Replacement(member, successor, new, nodes)
    staying = [peer.http for peer in coordinator.peers if peer.node in members - {lost}]
    return Replacement(lost, successor, new, (*nodes, *filter(None, staying)) if nodes else ())


def _find_successor(
    nodes: tuple[str, ...], coordinator: NodeStatus, member: int, successor_id: int | None
) -> Successor:
    """Find the running node that is to replace the lost `member`.  Raises MembershipError.

    If `successor_id` is given, look for that node.  Otherwise look for a node that was started with
    the id or at the address of `member`.
    """
    found, failed, where = cluster_status(nodes)
    for id, status in found.items():
        candidate = Successor(status, where[id])
        at_its_address = (
            id not in coordinator.voters
            and _predecessor_by_address(coordinator, candidate) == member
        )
        in_its_place = member in (id, status.instead_of) or at_its_address
        if id == successor_id or (successor_id is None and in_its_place):
            return candidate
    if successor_id is not None:
        reason = failed.get(successor_id, "it has not connected to any member")
        raise MembershipError(
            f"n{successor_id} is not found ({reason}): start it, or give its --http address"
        )
    if member not in (*coordinator.voters, *coordinator.learners):
        raise MembershipError(f"n{member} is not a member")
    reason = failed.get(member, "its address is unknown")
    was_at = next((peer.http for peer in coordinator.peers if peer.node == member), None)
    if any(where[id] == was_at for id in found if id in coordinator.voters):
        free = coordinator.free
        raise MembershipError(
            f"n{member} cannot be reached from here ({reason}): give each member an HTTP address "
            f"of its own, or start the new node as n{free}, and run here: comitia members add "
            f"n{free}; comitia members remove n{member}"
        )
    raise MembershipError(
        f"nobody answers where n{member} was ({reason}): start it as before, with a new data "
        "directory, or give the --http address of the node that takes its place"
    )


def _predecessor_by_address(coordinator: NodeStatus, successor: Successor) -> int | None:
    """Return the other member that had the HTTP address of `successor`, if exactly one had.

    Members on different machines may all have the same loopback address, which then names nobody.
    """
    others = {*coordinator.voters, *coordinator.learners} - {successor.status.node}
    there = {peer.node for peer in coordinator.peers if peer.http == successor.at} & others
    return there.pop() if len(there) == 1 else None


def _successor_at(address: str) -> Successor:
    try:
        return Successor(status_of(address), address)
    except OSError as error:
        raise MembershipError(
            f"{address}: {error}; give the HTTP address of the node that takes the place"
        ) from error
