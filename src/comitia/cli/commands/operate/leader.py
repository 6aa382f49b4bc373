"""`comitia leader`: shows the leader, and transfers leadership."""

from __future__ import annotations

import json

import click

from comitia.cli.support.node_options import node_id, node_option, output_option
from comitia.ops.leadership import find_leader, transfer_leadership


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
    epoch = transfer_leadership(nodes, id)
    click.echo(f"n{id} leads already" if epoch is None else f"n{id} leads, term {epoch}")
