"""The results of a campaign of seeds, and the file to which the driver appends them.

A line of the file names the ranges of seeds that have ended since the line before, with their
tally.  The seeds that no line names are still to be run.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from comitia.campaigns.errors import CampaignError
from comitia.campaigns.seed_ranges import Ranges
from comitia.sim.seed_summary import Tally
from comitia.system.fsync import sync

FLUSH_INTERVAL_S = 10.0
"""The longest time between two lines, and so the most work that a killed driver loses."""


class ResultBatch(msgspec.Struct, omit_defaults=True):
    """The results of some seeds."""

    ranges: list[tuple[int, int]]
    """(first seed, first seed after it)."""
    tally: Tally = msgspec.field(default_factory=Tally)
    lost: dict[int, str] = {}


@dataclass
class Results:
    """The results of a campaign so far."""

    done: Ranges = field(default_factory=Ranges)
    """The seeds that were run, including the lost ones."""
    tally: Tally = field(default_factory=Tally)
    """The seeds that ended."""
    lost: dict[int, str] = field(default_factory=dict)
    """The seeds that hung or killed their process, each with the reason."""

    def add(self, line: ResultBatch) -> None:
        """Count the seeds of `line`.  Raises ValueError if one of them has ended before."""
        for first, stop in line.ranges:
            start = first
            for seed in sorted(seed for seed in self.lost if start <= seed < stop):
                del self.lost[seed]  # it was tried again
                self.done.add(range(start, seed))
                start = seed + 1
            self.done.add(range(start, stop))
        self.tally.merge(line.tally)
        self.lost |= line.lost


class ResultFile:
    """Appends lines to `results.jsonl`; a young campaign does so more often than an old one."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / "results.jsonl"
        self._waiting = Results()
        self._began = self._written = time.monotonic()

    def read(self) -> Results:
        """Return the results of earlier runs, and remove a line that was left unfinished."""
        results, end = Results(), 0
        self._path.touch()
        with self._path.open("rb+") as file:
            for number, text in enumerate(file, 1):
                if not text.endswith(b"\n"):
                    file.truncate(end)
                    break
                try:
                    results.add(msgspec.json.decode(text, type=ResultBatch))
                except (ValueError, msgspec.DecodeError) as error:
                    raise CampaignError(
                        f"{self._path}, line {number}: {error}; "
                        "delete the line, and its seeds are run again"
                    ) from error
                end += len(text)
        return results

    def add(self, line: ResultBatch) -> None:
        """Take the results of a task, and write them when a line is due."""
        self._waiting.add(line)
        now = time.monotonic()
        if now - self._written >= min(FLUSH_INTERVAL_S, (now - self._began) / 10):
            self.flush()

    def flush(self) -> None:
        """Write the results that wait."""
        waiting, self._waiting, self._written = self._waiting, Results(), time.monotonic()
        if ranges := [(done.start, done.stop) for done in waiting.done]:
            with self._path.open("ab") as file:
                file.write(
                    msgspec.json.encode(ResultBatch(ranges, waiting.tally, waiting.lost)) + b"\n"
                )
                file.flush()
                sync(file.fileno())
