"""`comitia trace`: compares what a program has recorded with a TLA+ specification."""

from __future__ import annotations

import json
import sys
from contextlib import redirect_stdout
from typing import TextIO

import click

from comitia.cli._specifications import loaded, recording


@click.group()
def command() -> None:
    """Compare what a program did with a TLA+ specification.

    Example: comitia trace check run.jsonl --spec Outbox.tla
    """


@command.command(epilog="Example: comitia trace check run.jsonl --spec Outbox.tla")
@click.argument("trace", type=click.File(encoding="utf-8"))
@click.option(
    "--spec",
    "path",
    required=True,
    metavar="FILE",
    help="The TLA+ specification that the program should follow.",
)
@click.option(
    "--config",
    metavar="FILE",
    help="Its configuration.  [default: the .cfg file beside it]",
)
@click.option(
    "--constant",
    "constants",
    multiple=True,
    metavar="NAME=VALUE",
    help="The value of a constant, before that of the configuration.",
)
@click.option(
    "-o",
    "--output",
    type=click.Choice(["table", "json"]),
    default="table",
    help="Text for people, or JSON for programs.",
)
def check(
    trace: TextIO,
    path: str,
    config: str | None,
    constants: tuple[str, ...],
    output: str,
) -> None:
    """Check that each step in TRACE is allowed by a specification.

    Each line of TRACE is a step as a JSON object: {"event": "Send", "m": "a", "state": {...}}.
    "event" names the action, and the other fields its arguments; "state" holds some or all
    variables after the step.  Each of these may be missing.

    Exit status: 0 all steps are allowed; 1 one is not; 2 wrong usage.
    """
    from comitia.tla import SpecError
    from comitia.tla.traces import follow, read_trace

    spec = loaded(recording(path, config, constants, (), ()))
    try:
        with redirect_stdout(sys.stderr):  # what the specification prints
            found = follow(spec, read_trace(trace))
    except SpecError as error:
        raise click.UsageError(str(error)) from error
    if output == "json":
        print(json.dumps(found.as_json()))
    else:
        print(f"{'✔' if found.refused is None else '✘'} {found}")
        for name in found.unknown:
            print(f"note: {name} was not compared: it is an argument of no such action")
    sys.exit(0 if found.refused is None else 1)
