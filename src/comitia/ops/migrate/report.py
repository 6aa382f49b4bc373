"""The account of a migration or a comparison: what has moved, what has not, and what differs."""

from __future__ import annotations

import contextlib
import json
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

import click

from comitia.ops.migrate.differences import Differences, listing
from comitia.system.signals import stopping_like_ctrl_c

RETRY_TIMEOUT_S: Final = 60.0
"""How long a move keeps trying while nothing succeeds."""
SHOWN_S: Final = 0.2
COUNT_LABELS: Final = {
    "read": "read from the source",
    "others": "scripts and libraries of functions copied",
    "there_already": "there already",
    "expired": "expired",
    "ephemeral": "ephemeral nodes, which their owners create again",
    "transactions": "transactions that raised versions and sequence counters",
    "leases": "leases",
    "revision": "revision",
    "zxid": "last zxid of the source",
}
"""The words for each count."""


class MigrationError(Exception):
    """The move cannot continue; the text names the reason."""


class MigrationReport:
    """Counts things such as nodes or keys."""

    def __init__(self, things: str, *, copying: bool = True, replacing: bool = False) -> None:
        """A tally that is not `copying` reports a comparison alone."""
        self.things, self.copying, self._replacing = things, copying, replacing
        self.counts: Counter[str] = Counter(copied=0) if copying else Counter()
        self.left_out: dict[str, str] = {}
        """The things that did not move, with the reasons."""
        self.differences = Differences()
        """How the target differs from the source in the end."""
        self.troubles: list[str] = []
        """Lines about parts of the source that could not be read."""
        self.warnings: dict[str, str] = {}
        """Things that have moved, but need the operator's attention."""
        self.facts: dict[str, Any] = {}
        """Further fields of the report as JSON."""
        self.progress = ""
        """Begins the line that shows the progress."""
        self._next_s = 0.0
        self.replaceable = True
        """Whether the command can overwrite what differs."""

    def add(self, counts: Mapping[str, int]) -> None:
        """Add to the counts."""
        self.counts.update(counts)

    def leave_out(self, name: str, why: str) -> None:
        """Note that something does not move."""
        self.left_out[name] = why

    @property
    def failed(self) -> bool:
        """Whether the target may not have the data of the source."""
        counts = self.counts
        first = counts["copied"] > 0 and not (counts["there_already"] or self._replacing)
        return bool(self.left_out or self.troubles) or self.differences.fail_a_copy(first)

    def __str__(self) -> str:
        if self.copying:
            return f"{self.things} copied: {self.counts['copied']:,}"
        return f"equal {self.things}: {self.differences.equal:,}"

    @contextlib.contextmanager
    def shown(self, output: str) -> Iterator[Callable[[], None]]:
        """Yield a function that shows the progress; in the end, print the result.

        The program exits with code 1 if the tally has `failed`.
        """
        from rich.console import Console

        again = "run the same command again to continue"
        try:
            with stopping_like_ctrl_c(), Console(stderr=True).status("") as status:
                yield lambda: self._show(status.update)
        except MigrationError as error:
            begun = f"\n{self}; {again}" if self.counts["copied"] else ""
            raise click.ClickException(f"{error}{begun}") from error
        except KeyboardInterrupt:
            click.echo(f"stopped; {self}; {again}" if self.copying else "stopped", err=True)
            sys.exit(130)
        self._tell(output)
        if self.failed:
            sys.exit(1)

    def _show(self, update: Callable[[str], None]) -> None:
        """Show the progress, unless that was done a moment ago."""
        if (now_s := time.monotonic()) >= self._next_s:
            self._next_s = now_s + SHOWN_S
            update(self.progress + "; ".join(self._lines()))

    def _lines(self) -> list[str]:
        counts = self.counts
        return [
            str(self),
            *(f"{COUNT_LABELS[name]}: {counts[name]:,}" for name in COUNT_LABELS if counts[name]),
        ]

    def _tell(self, output: str) -> None:
        differences = self.differences
        differences.forget(self.left_out)
        if output == "json":
            left_out = {"left_out": len(self.left_out), "reasons": self.left_out}
            more = {"warnings": self.warnings, **vars(differences), **self.facts}
            click.echo(json.dumps({**self.counts, **left_out, **more}))
            return
        click.echo("\n".join(self._lines()))
        title = "not copied" if self.copying else "not compared"
        lines = [*listing(title, self.left_out), *differences.lines(), *self.troubles]
        if self.copying and differences.different and not self._replacing and self.replaceable:
            lines.append("--replace overwrites what differs")
        for line in (*lines, *listing("warnings", self.warnings)):
            click.echo(line, err=self.copying)
