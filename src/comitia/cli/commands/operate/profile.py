"""`comitia profile`: shows how a running node spends its time."""

from __future__ import annotations

import click

from comitia.cli.support.node_options import cluster_status, node_id, node_option


@click.command(epilog="Example: comitia profile n2 --seconds 10 >n2.stacks")
@node_option
@click.argument("who", metavar="NODE")
@click.option(
    "--seconds",
    type=click.FloatRange(0.1, 60),
    default=5,
    show_default=True,
    help="How long to watch.",
)
def command(nodes: tuple[str, ...], who: str, seconds: float) -> None:
    """Record what a running node spends its time on.

    The output has a line for each stack with the number of times it was seen: speedscope.app and
    flamegraph.pl draw it.
    """
    from comitia.clients.admin import TIMEOUT_S, call

    where, id = cluster_status(nodes).where, node_id(who)
    if id not in where:
        raise click.ClickException(f"n{id} does not answer: see `comitia status`")
    try:
        code, answer = call(
            "POST", where[id], "/profile", {"seconds": seconds}, seconds + TIMEOUT_S
        )
    except OSError as error:
        raise click.ClickException(f"{where[id]}: {error}") from error
    if code != 200:
        raise click.ClickException(str(answer.get("error", code)))
    click.echo(answer["stacks"], nl=False)
