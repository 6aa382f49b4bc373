"""`comitia log`: sets the log level of running nodes."""

from __future__ import annotations

import click

from comitia.cli.support.node_options import node_option, number, operate, statuses


@click.command(epilog="Example: comitia log debug n2")
@node_option
@click.argument("level", type=click.Choice(["debug", "info", "warning", "error"]))
@click.argument("who", nargs=-1, metavar="[NODE]...")
def command(nodes: tuple[str, ...], level: str, who: tuple[str, ...]) -> None:
    """Change the log level of running nodes.

    The nodes log messages of LEVEL and above until they restart.
    """
    where = statuses(nodes).where
    for id in map(number, who) if who else sorted(where):
        if id not in where:
            raise click.ClickException(f"n{id} does not answer: see `comitia status`")
        operate(where[id], "/log", {"level": level})
        click.echo(f"n{id} logs {level} and above")
