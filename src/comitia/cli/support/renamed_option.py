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
