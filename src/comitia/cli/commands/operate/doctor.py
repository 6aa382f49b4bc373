"""`comitia doctor`: checks this machine and its cluster."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import click

from comitia.cli.support.node_options import node_option, output_option
from comitia.node.member_names import with_names


@click.command(epilog="Example: comitia doctor --data /var/lib/comitia")
@click.option(
    "--data",
    type=click.Path(path_type=Path),
    default=".",
    help="The directory in which a node will keep its data.",
)
@node_option
@output_option
def command(data: Path, nodes: tuple[str, ...], output: str) -> None:
    """Check this machine and, if one runs, the cluster.

    The command tests this machine's disk and limits, then the members and their clocks.  The exit
    code is 1 if something needs attention.
    """
    from comitia.ops.doctor import check_cluster, check_machine

    findings = [*check_machine(data), *check_cluster(nodes)]
    if output == "json":
        click.echo(json.dumps([{"fine": passed, "text": text} for passed, text in findings]))
    else:
        for passed, text in findings:
            click.echo(f"  {'✔' if passed else '✘'} {with_names(text)}")
    sys.exit(0 if all(passed for passed, _ in findings) else 1)
