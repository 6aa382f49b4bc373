"""A member that lost its disk, and the node that takes its place."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import NamedTuple

import click

from comitia.cli.support.node_options import (
    ChangeRejected,
    cluster_status,
    find_coordinator,
    request_change,
)
from comitia.clients.admin import status_of
from comitia.node.admin.status import Status
from comitia.ops.membership import POLL_S, add_voter, check_changeable

START_S = 30.0
REFUSED_S = 3.0
"""How long a newly started node may take to learn from its peers that they refuse it."""


class Successor(NamedTuple):
    """The node that takes over a place, and its HTTP address."""

    status: Status
    at: str


class Replacement(NamedTuple):
    """Member `lost` leaves, and `heir` comes in its place, as n`new`."""

    lost: int
    heir: Successor
    new: int
    nodes: tuple[str, ...]

    @property
    def done(self) -> bool:
        """Return whether this replacement was carried out before."""
        chief, _ = find_coordinator(self.nodes, self.lost)
        return self.new in chief.voters and self.lost not in (*chief.voters, *chief.learners)

    def plan(self) -> str:
        """Return a description of the planned steps."""
        number = f"the empty node at {self.heir.at} becomes n{self.new}; "
        return (
            f"plan: {number if self.new != self.heir.status.node else ''}n{self.new} copies what "
            f"there is; then it takes the place of n{self.lost}, which leaves for good"
        )

    def carry_out(self) -> None:
        """Carry out the remaining steps.  Raises ClickException."""
        if self.new != self.heir.status.node:
            self._give_number()
        add_voter(self.nodes, self.new, self.heir.status.address or None, leaving=self.lost)

    def _give_number(self) -> None:
        refused_s = time.monotonic() + REFUSED_S
        while True:
            try:
                request_change(self.heir.at, "/number", {"number": self.new})
                break
            except ChangeRejected:
                if time.monotonic() > refused_s:
                    raise
                time.sleep(POLL_S)
        deadline_s = time.monotonic() + START_S
        while time.monotonic() < deadline_s:
            with suppress(OSError):  # between the node's two lives
                if status_of(self.heir.at).node == self.new:
                    return
            time.sleep(POLL_S)
        raise click.ClickException(
            f"{self.heir.at} does not come back as n{self.new}: see its log, then repeat this"
        )


def plan_replacement(
    named: int, heir: int | None, address: str | None, nodes: tuple[str, ...]
) -> Replacement:
    """Find the node that replaces the member `named`.  Raises ClickException."""
    chief, _ = find_coordinator(nodes, leaving=named)
    check_changeable(nodes, named)
    members = {*chief.voters, *chief.learners}
    found = _found(named, heir, chief, nodes) if address is None else _asked(address)
    status = found.status
    lost = named
    if named not in members:
        # A node that was replaced before still has the older number in its configuration.
        others = [peer for peer in chief.peers if peer.node in members - {status.node}]
        lost = next((peer.node for peer in others if peer.http == found.at), lost)
    if heir not in (None, status.node):
        raise click.ClickException(f"at {found.at} answers n{status.node}, not n{heir}")
    if status.node == lost and status.outside is None:
        raise click.ClickException(
            f"n{lost} has its disk and takes part; to move it to another machine, start a node "
            f"there as n{chief.free}: comitia members replace n{lost} --with n{chief.free}"
        )
    waits = heir is None and status.outside is not None
    new = max(chief.free, status.free) if waits else status.node
    at = tuple(peer.http for peer in chief.peers if peer.http and peer.node in members - {lost})
    return Replacement(lost, found, new, (*nodes, *at) if nodes else ())


def _found(named: int, heir: int | None, chief: Status, nodes: tuple[str, ...]) -> Successor:
    """Return the node that takes the place of `named`, as the others know it."""
    found, failed, where = cluster_status(nodes)
    was_at = next((peer.http for peer in chief.peers if peer.node == named), None)
    for id, status in found.items():
        waits = id == named and status.outside is not None
        known = waits or status.instead_of == named or where[id] == was_at
        if id == heir or (heir is None and known):
            return Successor(status, where[id])
    if heir is not None:
        reason = failed.get(heir, "it has met no member")
        raise click.ClickException(f"n{heir} is not found ({reason}): start it, or name --address")
    if named not in (*chief.voters, *chief.learners):
        raise click.ClickException(f"n{named} is no member")
    reason = failed.get(named, "it is not known where")
    raise click.ClickException(
        f"nobody answers where n{named} was ({reason}): start it as before, with an empty data "
        "folder, or name the --address of the node that takes its place"
    )


def _asked(address: str) -> Successor:
    try:
        return Successor(status_of(address), address)
    except OSError as error:
        raise click.ClickException(
            f"{address}: {error}; want the HTTP address of the node that takes the place"
        ) from error
