"""`comitia events`: the latest events of a cluster's nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from comitia.cli.support.node_options import cluster_status, node_option, output_option

if TYPE_CHECKING:
    from comitia.node.admin.event_log import Happening

DUPLICATE_WINDOW_MS = 2000
"""Equal reports of several nodes within this time are shown once."""


@click.command(epilog="Example: comitia events --last 20")
@node_option
@output_option
@click.option(
    "--last",
    type=click.IntRange(1),
    default=50,
    show_default=True,
    help="Show only the newest, so many.",
)
def command(nodes: tuple[str, ...], output: str, last: int) -> None:
    """Show elections, restarts and other events of a cluster.

    Each node keeps its own events; those of nodes that are down are missing.  The newest is last.
    """
    import msgspec

    from comitia.clients.admin import call
    from comitia.node.admin.event_log import Happening

    found: list[Happening] = []
    for id, at in sorted(cluster_status(nodes).where.items()):
        try:
            code, answer = call("GET", at, "/events")
        except OSError as error:
            code, answer = 0, {"error": error}
        if code == 200:
            found += msgspec.convert(answer, list[Happening])
        else:
            reason = "its version keeps no events" if code == 404 else answer.get("error", code)
            click.echo(f"n{id}: {reason}", err=True)
    found.sort(key=lambda event: event.at_ms)
    if output == "json":
        click.echo(msgspec.json.encode(found[-last:]))
        return
    for at_ms, who, text in merge_duplicates(found)[-last:]:
        click.echo(f"{format_time(at_ms)}  {', '.join(f'n{id}' for id in who)}: {text}")


def merge_duplicates(events: list[Happening]) -> list[tuple[int, list[int], str]]:
    """Return the time, the text and the reporters of each event, once; `events` are in order."""
    rows: list[tuple[int, list[int], str]] = []
    for event in events:
        for at_ms, who, text in reversed(rows):
            if at_ms < event.at_ms - DUPLICATE_WINDOW_MS:
                rows.append((event.at_ms, [event.node], event.text))
                break
            if text == event.text and event.node not in who:
                who.append(event.node)
                break
        else:
            rows.append((event.at_ms, [event.node], event.text))
    return rows


def format_time(at_ms: int) -> str:
    """Return a moment in the local time of this machine."""
    from datetime import datetime

    return datetime.fromtimestamp(at_ms / 1000).strftime("%Y-%m-%d %H:%M:%S")
