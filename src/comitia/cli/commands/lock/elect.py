"""`comitia elect`: run a command on one machine at a time."""

from __future__ import annotations

import os
import socket

import click

from comitia.cli.support.lock_options import WrapperCommand, run, wrapper_options


@click.group(epilog="Example: comitia elect run scheduler -- python scheduler.py")
def command() -> None:
    """Run a command on one elected machine only."""


@command.command(
    "run",
    cls=WrapperCommand,
    epilog="Example: comitia elect run scheduler -- python scheduler.py",
)
@click.argument("name")
@click.option(
    "--value",
    default="",
    help="The value that others see for the leader. Default: the host's name.",
)
@wrapper_options
def run_(
    name: str, value: str, command: tuple[str, ...], wait: float | None, ttl: float, url: str
) -> None:
    """Wait to be elected leader of NAME, then run COMMAND.

    Leadership ends when COMMAND ends.

    Run this on several machines, under a supervisor that starts it again.  The exit code is that of
    COMMAND; 69 if it was not run, 75 if COMMAND was ended because leadership was lost.
    """
    value = value or f"{socket.gethostname()} {os.getpid()}"
    run(url, ttl, command, lambda held, end: held.lead(name, value, wait=wait, on_lost=end))
