"""`--yes`, and the questions asked without it."""

from __future__ import annotations

import sys

import click

yes_option = click.option("--yes", is_flag=True, help="Do not ask.")


def confirm(yes: bool, *, err: bool = False, harmless: bool = False) -> None:
    """Ask whether to continue, unless the option `yes` was given.  Raises click.Abort.

    A `harmless` action, which can be undone, needs no question if no person sits at a terminal.
    """
    if not yes and not (harmless and not sys.stdin.isatty()):
        click.confirm("go on?", abort=True, err=err)
