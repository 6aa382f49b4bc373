"""Aggregates the outcomes of many simulated runs, one per seed."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from comitia.sim.run import Failure, Outcome


@dataclass
class Tally:
    """The totals over many simulated runs (one per seed), and the first failure found for each
    invariant.
    """

    seeds: int = 0
    steps: int = 0
    events: int = 0
    served: int = 0
    virtual_ms: int = 0
    failed: int = 0
    broken: dict[str, int] = field(default_factory=Counter)
    """How many seeds broke each invariant."""
    first: dict[str, Failure] = field(default_factory=dict)
    """By invariant: the failure with the smallest seed."""
    decided: int = 0
    marks: dict[str, int] = field(default_factory=dict)
    """How many seeds reached each coverage mark."""

    def add(self, outcome: Outcome) -> None:
        """Add the `outcome` of one simulated run to the totals."""
        one = Tally(1, outcome.steps, outcome.events, outcome.served, outcome.virtual_ms)
        one.decided, one.marks = outcome.decided, dict.fromkeys(outcome.marks, 1)
        if (failure := outcome.failure) is not None:
            one.failed, one.broken[failure.promise], one.first[failure.promise] = 1, 1, failure
        self.merge(one)

    def merge(self, other: Tally) -> None:
        """Add the totals of `other` to this tally."""
        self.seeds += other.seeds
        self.steps += other.steps
        self.events += other.events
        self.served += other.served
        self.decided += other.decided
        self.virtual_ms += other.virtual_ms
        self.failed += other.failed
        for name, seeds in other.marks.items():
            self.marks[name] = self.marks.get(name, 0) + seeds
        for promise, failure in other.first.items():
            self.broken[promise] = self.broken.get(promise, 0) + other.broken[promise]
            known = self.first.get(promise, failure)
            self.first[promise] = min(known, failure, key=lambda found: found.seed)
