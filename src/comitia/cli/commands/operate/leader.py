"""`comitia leader`: shows the leader, and transfers leadership."""

from __future__ import annotations

import json
import time
from contextlib import suppress

import click

from comitia.cli.support.node_options import (
    ChangeRejected,
    ClusterUnreachable,
    find_leader,
    node_id,
    node_option,
    output_option,
    request_change,
)

WAIT_S = 2.0
ATTEMPTS = 4
"""The successor must win an election, which it loses if its disk is slow at that moment."""


@click.group(epilog="Example: comitia leader transfer n3")
def command() -> None:
    """Show the leader, or transfer leadership."""


@command.command(epilog="Example: comitia leader show")
@node_option
@output_option
def show(nodes: tuple[str, ...], output: str) -> None:
    """Print the leader."""
    leader, at = find_leader(nodes)
    if output == "json":
        click.echo(json.dumps({"leader": f"n{leader.node}", "epoch": leader.epoch, "http": at}))
    else:
        click.echo(f"n{leader.node}")


@command.command(epilog="Example: comitia leader transfer n3")
@click.argument("node")
@node_option
def transfer(node: str, nodes: tuple[str, ...]) -> None:
    """Transfer leadership to NODE, for example before maintenance."""
    id = node_id(node)
    leader, at = find_leader(nodes)
    if leader.node == id:
        click.echo(f"n{id} leads already")
        return
    request_change(at, "/leader", {"to": id})
    for attempts_left in reversed(range(ATTEMPTS)):
        if (epoch := _epoch_led_by(id, nodes)) is not None:
            click.echo(f"n{id} leads, term {epoch}")
            return
        if attempts_left:
            with suppress(ClusterUnreachable, ChangeRejected):  # an election is still under way
                request_change(find_leader(nodes)[1], "/leader", {"to": id})
    raise click.ClickException(f"n{id} was asked to take over and has not: see `comitia status`")


def _epoch_led_by(id: int, nodes: tuple[str, ...]) -> int | None:
    """Wait until node `id` leads; return its epoch, or None if the time is over."""
    deadline_s = time.monotonic() + WAIT_S
    while time.monotonic() < deadline_s:
        with suppress(ClusterUnreachable):
            leader, _ = find_leader(nodes)
            if leader.node == id:
                return leader.epoch
        time.sleep(0.05)
    return None
