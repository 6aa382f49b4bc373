"""The account of a move from or to ZooKeeper or etcd: what has moved, and what has not."""

from __future__ import annotations

import contextlib
import json
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from typing import Final

import click

from comitia.cli._signals import stopping_like_ctrl_c

PATIENCE_S: Final = 60.0
"""How long a move keeps trying while nothing succeeds."""
SHOWN: Final = 10
LINES: Final = {
    "there_already": "there already",
    "ephemeral": "ephemeral nodes, which their owners create again",
    "transactions": "transactions that raised versions and sequence counters",
    "leases": "leases",
    "revision": "revision",
}
"""The words for each count."""


class Stopped(Exception):
    """The move cannot continue; the text names the reason."""


class Tally:
    """Counts things such as nodes or keys."""

    def __init__(self, things: str) -> None:
        self.things = things
        self.counts: Counter[str] = Counter(copied=0)
        self.left_out: dict[str, str] = {}
        """The things that did not move, with the reasons."""

    def add(self, counts: Mapping[str, int]) -> None:
        """Add to the counts."""
        self.counts.update(counts)

    def leave_out(self, name: str, why: str) -> None:
        """Note that something does not move."""
        self.left_out[name] = why

    def __str__(self) -> str:
        return f"{self.things} copied: {self.counts['copied']:,}"

    @contextlib.contextmanager
    def shown(self, output: str) -> Iterator[Callable[[], None]]:
        """Yield a function that shows the progress; in the end, print the result.

        The program exits with code 1 if something was left out.
        """
        from rich.console import Console

        again = "run the same command again to continue"
        try:
            with stopping_like_ctrl_c(), Console(stderr=True).status("") as status:
                yield lambda: status.update("; ".join(self._lines()))
        except Stopped as error:
            begun = f"\n{self}; {again}" if self.counts["copied"] else ""
            raise click.ClickException(f"{error}{begun}") from error
        except KeyboardInterrupt:
            click.echo(f"stopped; {self}; {again}", err=True)
            sys.exit(130)
        self._tell(output)
        if self.left_out:
            sys.exit(1)

    def _lines(self) -> list[str]:
        counts = self.counts
        return [str(self), *(f"{LINES[name]}: {counts[name]:,}" for name in LINES if counts[name])]

    def _tell(self, output: str) -> None:
        if output == "json":
            counts = {**self.counts, "left_out": len(self.left_out), "reasons": self.left_out}
            click.echo(json.dumps(counts))
            return
        click.echo("\n".join(self._lines()))
        if self.left_out:
            click.echo(f"not copied: {len(self.left_out):,}", err=True)
            for name, why in list(self.left_out.items())[:SHOWN]:
                click.echo(f"  {name}: {why}", err=True)
            if len(self.left_out) > SHOWN:
                click.echo("  ... (-o json lists all)", err=True)
