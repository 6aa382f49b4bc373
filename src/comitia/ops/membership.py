"""Changes the members of a cluster step by step: each step may be interrupted, and repeated.

A new member is first reached, then copies the data, and only then votes; a leaving member votes
until then.  So no step requires the answers of more voters than before.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor

import click

from comitia.cli.support.node_options import (
    ChangeOutcomeUnknown,
    ChangeRejected,
    find_coordinator,
    request_change,
)
from comitia.node.admin.status import Status

POLL_S = 0.2
CHANGE_S = 60.0
"""How long to wait for a change whose outcome was unknown at first."""
STALLED_S = 60.0
"""A new member that has copied nothing for this long is given up."""
ROUND_S = 3.0
"""A new member has caught up when it can copy the latest decisions within this time."""


class LearnersUnsupported(click.ClickException):
    """In this protocol a new member votes at once, or cannot join at all."""


def change_members(
    nodes: tuple[str, ...],
    voters: Iterable[int],
    learners: Iterable[int],
    places: Mapping[int, str] | None = None,
    leaving: int = 0,
) -> None:
    """Make these the members, and wait until they are.  Raises ClickException."""
    chief, at = find_coordinator(nodes, leaving)
    wanted = sorted(voters), sorted(learners)
    body = {"voters": wanted[0], "learners": wanted[1], "places": places or {}}
    try:
        if chief.quorum:
            _ask_all(chief, at, body, leaving)
        else:
            request_change(at, "/members", body)
    except ChangeOutcomeUnknown:
        deadline_s = time.monotonic() + CHANGE_S
        while (sorted(chief.voters), sorted(chief.learners)) != wanted:
            if time.monotonic() > deadline_s:
                raise
            time.sleep(POLL_S)
            chief, _ = find_coordinator(nodes, leaving)
    except ChangeRejected as error:
        if "no learners" in error.message:
            raise LearnersUnsupported(error.message) from error
        if "does not serve Reconfigure" in error.message:
            raise click.ClickException(
                f"{chief.protocol} cannot change its members; make a new cluster of the data that "
                "are left: stop all nodes, then comitia rescue"
            ) from error
        raise


def _ask_all(chief: Status, at: str, body: object, leaving: int) -> None:
    """Ask all members for a change: where members may lie, none of them believes another about the
    operator's wish.

    Raises NotDone, OutcomeUnknown.
    """
    others = [peer for peer in chief.peers if peer.node in chief.voters and peer.node != leaving]
    asked = [at, *(peer.http for peer in others if peer.http is not None)]

    def ask(member: str) -> click.ClickException | None:
        try:
            request_change(member, "/members", body)
        except (ChangeRejected, ChangeOutcomeUnknown) as error:
            return error
        return None

    with ThreadPoolExecutor(len(asked)) as threads:
        failures = list(threads.map(ask, asked))
    if failures.count(None) <= (len(chief.voters) - 1) // 3:
        found = [failure for failure in failures if failure is not None]
        raise next((failure for failure in found if isinstance(failure, ChangeRejected)), found[0])


def tolerated_faults(chief: Status, voters: int) -> int:
    """Return how many of this many voters may fail, or lie where they may."""
    return (voters - 1) // (3 if chief.quorum else 2)


def check_changeable(nodes: tuple[str, ...], leaving: int = 0) -> None:
    """Raise ClickException if the members of this protocol can never change."""
    chief, _ = find_coordinator(nodes, leaving)
    change_members(nodes, chief.voters, chief.learners, leaving=leaving)


def add_voter(nodes: tuple[str, ...], id: int, at: str | None, leaving: int = 0) -> None:
    """Make node `id`, which its peers reach `at`, a voter, in the place of `leaving` if given.

    If `leaving` is a learner, the node becomes a learner, too.  Raises ClickException.
    """
    places = {} if at is None else {id: at}
    chief, _ = find_coordinator(nodes, leaving)
    if id not in (*chief.voters, *chief.learners):
        try:
            change_members(nodes, chief.voters, {*chief.learners, id}, places, leaving)
        except LearnersUnsupported:
            if leaving in chief.voters and not chief.led:
                # Members join and leave one at a time: the one that is down goes first.
                change_members(nodes, set(chief.voters) - {leaving}, (), leaving=leaving)
        else:
            click.echo(f"  n{id} copies what there is, and does not count yet")
    chief, _ = find_coordinator(nodes, leaving)
    if id in chief.learners:
        await_catch_up(nodes, id, leaving)
    chief, _ = find_coordinator(nodes, leaving)
    voters, learners = set(chief.voters), set(chief.learners)
    if leaving in learners:
        change_members(nodes, voters, learners - {leaving}, leaving=leaving)
    else:
        change_members(nodes, {*voters, id} - {leaving}, learners - {id}, places, leaving)


def await_catch_up(nodes: tuple[str, ...], id: int, leaving: int = 0) -> None:
    """Wait until the learner `id` has caught up, and show its progress.  Raises ClickException."""
    chief, _ = find_coordinator(nodes, leaving)
    target, since_s = chief.committed, time.monotonic()
    copied, copied_s, told_s = -1, since_s, since_s
    while True:
        now_s, has = time.monotonic(), _committed(chief, id)
        if has is None or has >= target:
            if has is None or now_s - since_s <= ROUND_S:
                return
            target, since_s = chief.committed, now_s
        if has != copied:
            copied, copied_s = has or 0, now_s
        elif now_s - copied_s > STALLED_S:
            reason = chief.troubles.get(f"n{id}", "see its log")
            raise click.ClickException(
                f"n{id} has stopped copying ({reason}) and has no vote yet: repeat this "
                f"command, or comitia members remove n{id}"
            )
        if now_s - told_s > 2:
            told_s = now_s
            click.echo(f"  n{id} has {has:,} of {chief.committed:,} slots")
        time.sleep(POLL_S)
        chief, _ = find_coordinator(nodes, leaving)


def _committed(chief: Status, id: int) -> int | None:
    """Return how far node `id` has come; None if its version does not report it."""
    return next((peer.committed for peer in chief.peers if peer.node == id), 0)


def node_names(ids: Collection[int]) -> str:
    """Return the names of these nodes for display."""
    return ", ".join(f"n{id}" for id in sorted(ids))
