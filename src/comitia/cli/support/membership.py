"""Changes the members of a cluster step by step: each step may be interrupted, and repeated.

A new member is first reached, then copies the data, and only then votes; a leaving member votes
until then.  So no step requires the answers of more voters than before.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor

import click

from comitia.cli.support.node_options import NotDone, OutcomeUnknown, chief_of, operate
from comitia.node.admin.status import Status

LOOK_S = 0.2
CHANGE_S = 60.0
"""How long to wait for a change whose outcome was unknown at first."""
STALLED_S = 60.0
"""A new member that has copied nothing for this long is given up."""
ROUND_S = 3.0
"""A new member has caught up when it can copy the latest decisions within this time."""


class NoLearners(click.ClickException):
    """In this protocol a new member votes at once, or cannot join at all."""


def change(
    nodes: tuple[str, ...],
    voters: Iterable[int],
    learners: Iterable[int],
    places: Mapping[int, str] | None = None,
    leaving: int = 0,
) -> None:
    """Make these the members, and wait until they are.  Raises ClickException."""
    chief, at = chief_of(nodes, leaving)
    wanted = sorted(voters), sorted(learners)
    body = {"voters": wanted[0], "learners": wanted[1], "places": places or {}}
    try:
        if chief.quorum:
            _ask_all(chief, at, body, leaving)
        else:
            operate(at, "/members", body)
    except OutcomeUnknown:
        deadline_s = time.monotonic() + CHANGE_S
        while (sorted(chief.voters), sorted(chief.learners)) != wanted:
            if time.monotonic() > deadline_s:
                raise
            time.sleep(LOOK_S)
            chief, _ = chief_of(nodes, leaving)
    except NotDone as error:
        if "no learners" in error.message:
            raise NoLearners(error.message) from error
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
            operate(member, "/members", body)
        except (NotDone, OutcomeUnknown) as error:
            return error
        return None

    with ThreadPoolExecutor(len(asked)) as threads:
        failures = list(threads.map(ask, asked))
    if failures.count(None) <= (len(chief.voters) - 1) // 3:
        found = [failure for failure in failures if failure is not None]
        raise next((failure for failure in found if isinstance(failure, NotDone)), found[0])


def spared(chief: Status, voters: int) -> int:
    """Return how many of this many voters may fail, or lie where they may."""
    return (voters - 1) // (3 if chief.quorum else 2)


def check_changeable(nodes: tuple[str, ...], leaving: int = 0) -> None:
    """Raise ClickException if the members of this protocol can never change."""
    chief, _ = chief_of(nodes, leaving)
    change(nodes, chief.voters, chief.learners, leaving=leaving)


def join(nodes: tuple[str, ...], id: int, at: str | None, leaving: int = 0) -> None:
    """Make node `id`, which its peers reach `at`, a voter, in the place of `leaving` if given.

    If `leaving` is a learner, the node becomes a learner, too.  Raises ClickException.
    """
    places = {} if at is None else {id: at}
    chief, _ = chief_of(nodes, leaving)
    if id not in (*chief.voters, *chief.learners):
        try:
            change(nodes, chief.voters, {*chief.learners, id}, places, leaving)
        except NoLearners:
            if leaving in chief.voters and not chief.led:
                # Members join and leave one at a time: the one that is down goes first.
                change(nodes, set(chief.voters) - {leaving}, (), leaving=leaving)
        else:
            click.echo(f"  n{id} copies what there is, and does not count yet")
    chief, _ = chief_of(nodes, leaving)
    if id in chief.learners:
        await_copy(nodes, id, leaving)
    chief, _ = chief_of(nodes, leaving)
    voters, learners = set(chief.voters), set(chief.learners)
    if leaving in learners:
        change(nodes, voters, learners - {leaving}, leaving=leaving)
    else:
        change(nodes, {*voters, id} - {leaving}, learners - {id}, places, leaving)


def await_copy(nodes: tuple[str, ...], id: int, leaving: int = 0) -> None:
    """Wait until the learner `id` has caught up, and show its progress.  Raises ClickException."""
    chief, _ = chief_of(nodes, leaving)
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
        time.sleep(LOOK_S)
        chief, _ = chief_of(nodes, leaving)


def _committed(chief: Status, id: int) -> int | None:
    """Return how far node `id` has come; None if its version does not report it."""
    return next((peer.committed for peer in chief.peers if peer.node == id), 0)


def names(ids: Collection[int]) -> str:
    """Return the names of these nodes for display."""
    return ", ".join(f"n{id}" for id in sorted(ids))
