"""The faults of the cluster simulation.  Unlike those of `comitia torture`, they may overlap."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from comitia.clients.request_gate import RequestGate
from comitia.cluster_sim.application_faults import PREFIX, inject_into_application
from comitia.cluster_sim.cluster import SimulatedCluster
from comitia.cluster_sim.forced_faults import ForcedInjection
from comitia.cluster_sim.injection import Fault


class FaultKind(NamedTuple):
    """The description of a kind of fault.  `ForcedInjection` has a method with its name."""

    description: str
    lasts_s: tuple[float, float]
    weight: int = 1
    """More for a fault that alone reaches some code, so that seeds draw it more often."""


FAULTS = {
    "crash": FaultKind("a process is killed, and starts again", (0, 2), 3),
    "power-loss": FaultKind("a machine loses power and unsynced writes", (0, 2), 4),
    "blackout": FaultKind("all machines lose power", (0, 1), 2),
    "outage": FaultKind("a majority is down for longer than a lease lasts", (5, 15)),
    "restart": FaultKind("a member stops cleanly, and starts again", (0, 2)),
    "pause": FaultKind("one process, or all, stop for a while and then go on", (0.1, 7)),
    "partition": FaultKind("a member is cut off from some others, one way or both", (0.3, 7)),
    "isolation": FaultKind("a member keeps its clients, but falls far behind", (0.5, 4), 5),
    "lag": FaultKind("a member of a healthy cluster comes to need a snapshot", (0.1, 1)),
    "failovers": FaultKind("one leader after another is cut off under load", (0.02, 0.5), 3),
    "refusals": FaultKind("proposals and reads are refused, lost or late", (0.6, 1.5), 3),
    "timeouts": FaultKind("commands time out, and may still take effect", (0.6, 1.5), 5),
    "stale-expiry": FaultKind("each renewal of a lease overtakes its expiry", (2, 4), 3),
    "rush": FaultKind("all clients send at once, without pauses", (0, 0), 2),
    "delay": FaultKind("the links of a member are up to 300 times slower", (1, 5)),
    "reset": FaultKind("the connections of a member break again and again", (0.1, 3)),
    "lost-replies": FaultKind("connections to clients break instead of delivering", (1, 6), 2),
    "slow-disk": FaultKind("each sync of a disk takes up to three seconds", (1, 6)),
    "full-disk": FaultKind("one disk, or all, have no space", (1, 8)),
    "io-error": FaultKind("a few writes or syncs fail with EIO", (0.2, 1), 4),
    "damaged-sector": FaultKind("a synced file is damaged", (0.3, 1), 2),
    "changed-data": FaultKind("one member gets a key that the log does not have", (0, 0.5), 2),
    "stall": FaultKind("one service fails at some members, or at all", (0.2, 4), 4),
    "lost-disk": FaultKind("a member starts with an empty disk, and is replaced", (0.3, 2)),
    "wrong-clock": FaultKind("a wall clock jumps by up to a day, and later back", (1, 8)),
    "slow-reader": FaultKind("a client asks for much, and reads it only later", (1, 5)),
    "flood": FaultKind("Redis clients send pipelines as fast as a member takes them", (4, 6)),
    "transfer": FaultKind("an operator hands the leadership over", (0, 0)),
    "membership": FaultKind("an operator replaces a member with a new one", (0, 0)),
    "inspection": FaultKind("an operator reads the status and the metrics", (0, 0)),
    "backup": FaultKind("an operator takes a backup, and verifies it", (0, 0)),
    "restore": FaultKind("an operator restores the whole cluster from a backup", (1, 2), 2),
}
ONE_AT_A_TIME = (
    {"membership", "lost-disk", "damaged-sector"},
    {"wrong-clock"},
    {"outage"},
    {"flood"},
)
"""An operator makes one change at a time, most clocks must be right, and outages have survivors."""
BEGIN_AT_EVENTS = (
    "restart", "pause", "partition", "isolation", "reset", "slow-disk", "full-disk", "transfer",
    "backup",
)  # fmt: skip
"""These may wait for an event in a member.  Crashes and I/O errors even strike within one."""
LAST = ("lag", "changed-data", "restore")
"""These come once, when the cluster has recovered from all others."""
LOADS = ("flood", "rush", "slow-reader")
"""The faults that only clients commit, which excuse no delay of other clients' renewals."""


class FaultInjector:
    """Injects the faults of a plan, each at its time."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.active: list[str] = []
        """The kinds of the faults that last at present."""
        self.on_fault: Callable[[str], None] = lambda kind: None
        self._in_use: set[tuple[object, str]] = set()

    async def run(self, faults: Sequence[Fault], gate: RequestGate | None = None) -> None:
        """Inject `faults`, whose times count from now, and wait until all are over.

        A restore happens only if the clients obey a `gate`.
        """
        await asyncio.gather(*(self._inject(each) for each in faults if each.kind not in LAST))
        last = {each.kind: each._replace(at_s=0) for each in faults}
        for fault in filter(None, map(last.get, LAST[:-1])):
            await self.cluster.wait_until_healthy()
            await self._inject(fault)
        if (restore := last.get("restore")) and gate is not None:
            await self.cluster.wait_until_healthy()
            with gate.closed():
                await self._inject(restore)
            await asyncio.sleep(restore.lasts_s)

    def begin(self, kind: str) -> None:
        """Note that a fault begins."""
        self.on_fault(kind)
        self.active.append(kind)

    async def _inject(self, fault: Fault) -> None:
        await asyncio.sleep(fault.at_s)
        if fault.kind.startswith(PREFIX):
            await inject_into_application(self.cluster.applications, fault)
            return
        if any(fault.kind in group and group & {*self.active} for group in ONE_AT_A_TIME):
            return
        self.begin(fault.kind)
        injection = ForcedInjection(self.cluster, fault, self._in_use)
        await injection.load()
        if fault.kind in BEGIN_AT_EVENTS:
            await injection.aim()
        inject: Callable[[], Awaitable[None]] = getattr(injection, fault.kind.replace("-", "_"))
        await inject()
        self.active.remove(fault.kind)
        self.cluster.world.note("fault", f"the {fault.kind} is over")
