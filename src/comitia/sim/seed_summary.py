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
        single = Tally(1, outcome.steps, outcome.events, outcome.served, outcome.virtual_ms)
        single.decided, single.marks = outcome.decided, dict.fromkeys(outcome.marks, 1)
        if (failure := outcome.failure) is not None:
            single.failed = single.broken[failure.invariant] = 1
            single.first[failure.invariant] = failure
        self.merge(single)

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
        for invariant, failure in other.first.items():
            self.broken[invariant] = self.broken.get(invariant, 0) + other.broken[invariant]
            earliest = self.first.get(invariant, failure)
            self.first[invariant] = min(earliest, failure, key=lambda each: each.seed)
