"""Keeps the released spelling of a renamed flag working, without showing it."""

from __future__ import annotations

import copy
from collections.abc import Sequence
from typing import Any

import click


class RenamedOption(click.Option):
    """An option that also accepts the flag `formerly`, which its help and its errors leave out.

    Example: `click.option("--id", cls=RenamedOption, formerly="--node")`
    """

    def __init__(self, declarations: Sequence[str], *, formerly: str, **settings: Any) -> None:
        super().__init__(declarations, **settings)
        self.formerly = formerly
        self.opts.append(formerly)

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        return click.Option.get_help_record(self._as_shown(), ctx)

    def get_error_hint(self, ctx: click.Context | None) -> str:
        return click.Option.get_error_hint(self._as_shown(), ctx)

    def _as_shown(self) -> click.Option:
        shown = copy.copy(self)
        shown.opts = [flag for flag in self.opts if flag != self.formerly]
        return shown


def suggest_shown_flags(error: click.NoSuchOption) -> None:
    """Make `error` suggest the current spellings of renamed flags, and no hidden flags."""
    if error.ctx is None or not error.possibilities:
        return
    shown: dict[str, str] = {}
    for option in error.ctx.command.get_params(error.ctx):
        if isinstance(option, click.Option) and not option.hidden:
            shown |= {flag: flag for flag in (*option.opts, *option.secondary_opts)}
            if isinstance(option, RenamedOption):
                shown[option.formerly] = next(flag for flag in option.opts if flag.startswith("--"))
    error.possibilities[:] = sorted({shown[flag] for flag in error.possibilities if flag in shown})
