"""Draws the plan of a run from its seed: the hardware, the clients, and the timed faults.

Each seed allows only some of the faults and clients (swarm testing, as in `comitia.sim`).  The plan
is plain data, so that a failing one can be shrunk.
"""

from __future__ import annotations

from dataclasses import dataclass
from random import Random
from typing import Any, NamedTuple

from comitia.cluster_sim.cluster import Hardware
from comitia.cluster_sim.faults import FAULTS, Fault
from comitia.cluster_sim.thresholds import Threshold, draw_thresholds
from comitia.node.config import TIMEOUT_MS
from comitia.sim.run import Settings
from comitia.torture.workloads import HISTORIES, WORKLOADS

DEFAULT_SECONDS = 12
FLOODED_COMMAND_S = 500e-6
"""A run with a flood has processors this slow, so that few commands overload them."""


@dataclass(frozen=True)
class ClusterSettings(Settings):
    """The settings of `comitia sim --cluster`, which are the same for every seed."""

    faults: tuple[str, ...] = tuple(FAULTS)
    door: str | None = None
    """The workload; None lets the seeds take turns through all of them."""
    seconds: int = DEFAULT_SECONDS
    """Faults begin during this much virtual time."""

    @property
    def timeout_s(self) -> float:
        """The real time after which a campaign gives up on a seed, even on a busy machine."""
        return 20.0 * max(self.seconds, DEFAULT_SECONDS)

    def as_dict(self) -> dict[str, Any]:
        return super().as_dict() | {"cluster": True, "door": self.door, "seconds": self.seconds}

    def command(self, protocol: str, which: str) -> str:
        words = [f"comitia sim {self.target or protocol} --cluster {which}"]
        if self.door is not None:
            words.append(f"--door {self.door}")
        if self.faults != tuple(FAULTS):
            words.append(f"--faults {','.join(self.faults) or 'none'}")
        if self.nodes is not None:
            words.append(f"--nodes {self.nodes}")
        if self.seconds != DEFAULT_SECONDS:
            words.append(f"--seconds {self.seconds}")
        if self.twice:
            words.append("--twice")
        for name, value in sorted(self.options.items()):
            words.append(f"--set {name}={str(value).lower() if isinstance(value, bool) else value}")
        return " ".join(words)


class Plan(NamedTuple):
    """Everything that decides a run."""

    seed: int
    door: str | None
    """The workload; None if only a test's scenario runs."""
    nodes: int
    seconds: float
    hardware: Hardware
    settings: dict[str, Any]
    """The members' settings, as of `comitia serve`."""
    faults: tuple[Fault, ...]
    pause_ms: int
    """Clients wait up to this long between two commands."""
    clients: tuple[int, ...] | None = None
    """The numbers of the workload's clients that take part; None draws them from the seed."""
    mix: str = HISTORIES
    """Which set of the workload's clients runs."""
    thresholds: tuple[Threshold, ...] = ()


def parse_faults(text: str) -> tuple[str, ...]:
    """Parse a comma-separated list of faults, `all` or `none`, in which `-name` removes one.

    Raises ValueError for an unknown name.
    """
    groups, chosen = {"all": {*FAULTS}, "none": set()}, set[str]()
    for word in filter(None, (part.strip() for part in text.split(","))):
        name = word.removeprefix("-")
        if name not in groups and name not in FAULTS:
            raise ValueError(f"no fault {name!r}; there are: {', '.join((*groups, *FAULTS))}")
        names = groups.get(name, {name})
        chosen = chosen | names if word == name else chosen - names
    return tuple(name for name in FAULTS if name in chosen)


def draw_plan(seed: int, settings: ClusterSettings) -> Plan:
    """Return the plan of `seed`."""
    rng = Random(f"{seed} plan")
    faults = []
    if settings.faults:
        weights = [FAULTS[kind].weight for kind in settings.faults]
        kinds = rng.choices(settings.faults, weights, k=rng.randint(1, 5))
        for _ in range(max(1, round(settings.seconds * rng.uniform(0.2, 0.6)))):
            kind = rng.choice(kinds)
            at_s, lasts_s = rng.uniform(0, settings.seconds), rng.uniform(*FAULTS[kind].lasts_s)
            faults.append(Fault(round(at_s, 3), kind, round(lasts_s, 3), rng.getrandbits(32)))
    flooded = any(fault.kind == "flood" for fault in faults)
    hardware = Hardware(
        command_s=FLOODED_COMMAND_S if flooded else rng.choice((10e-6, 100e-6)),
        sync_s=rng.choice((0.1e-3, 0.5e-3, 5e-3)),
        socket_bytes=rng.choice((4 << 10, 256 << 10)),
        segment_bytes=rng.choice((64 << 10, 1 << 20)),
        log_bytes=rng.choice((16 << 10, 128 << 10, 64 << 20)),
    )
    nodes = settings.nodes or rng.choice((3, 3, 3, 3, 5))
    door = settings.door or [*WORKLOADS][seed % len(WORKLOADS)]
    return Plan(
        seed=seed,
        door=door,
        mix=WORKLOADS[door].draw_mix(seed),
        nodes=nodes,
        seconds=settings.seconds,
        hardware=hardware,
        settings={
            "reads": rng.choice(("lease", "index")),
            "timeout_ms": rng.choice((TIMEOUT_MS, TIMEOUT_MS, 5000)),
            "options": dict(settings.options),
        },
        faults=tuple(sorted(faults)),
        pause_ms=rng.choice((300, 1000)),
        thresholds=draw_thresholds(seed, rng.choice((0, 0.3, 0.6, 0.6, 0.9)), nodes),
    )
