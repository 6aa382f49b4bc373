"""Draws the rounds of a seed with operators."""

from __future__ import annotations

from collections.abc import Collection
from random import Random
from typing import NamedTuple

from comitia.cluster_sim.injection import Fault
from comitia.cluster_sim.thresholds import Threshold

ROUNDS = {"commands": 5, "lost-disks": 3, "restore": 1}
"""The kinds of rounds, with their weights.  `Script` has a method for each."""
FAULTS = ("crash", "power-loss", "restart", "pause", "partition", "isolation", "reset", "delay")
"""The faults that may strike while commands run."""
FAULTY_SHARE, FAULT_S = 0.4, 2.0
"""The share of the rounds with a fault, and its longest duration."""
SIZES = (1, 1, 3, 3, 3, 3, 3, 4, 5)
SAVINGS = (Threshold("node.storage.wal:BEGIN_BYTES", (16 << 10,)),)
"""Every seed has these thresholds, which save processor time."""


class Round(NamedTuple):
    """Some commands, after which the cluster must become healthy."""

    kind: str
    seed: int
    """Decides the details, so that they do not depend on other rounds."""
    faults: tuple[Fault, ...] = ()


def draw_rounds(rng: Random, nodes: int, allowed: Collection[str]) -> tuple[Round, ...]:
    """Return the rounds for a cluster that begins with so many `nodes`, with `allowed` faults."""
    kinds = ["grow"] * (nodes == 1) + rng.choices(
        [*ROUNDS], [*ROUNDS.values()], k=rng.randint(1, 2)
    )
    faults = [name for name in FAULTS if name in allowed]

    def draw_fault() -> Fault:
        at_s, lasts_s = round(rng.random() ** 2, 3), round(rng.uniform(0.1, FAULT_S), 3)
        return Fault(at_s, rng.choice(faults), lasts_s, rng.getrandbits(32))

    return tuple(
        Round(
            kind,
            rng.getrandbits(32),
            (draw_fault(),) if faults and rng.random() < FAULTY_SHARE else (),
        )
        for kind in kinds
    )
