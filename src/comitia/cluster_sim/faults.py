"""The faults of the cluster simulation.  Unlike those of `comitia torture`, they may overlap."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Iterator
from random import Random
from typing import NamedTuple

from comitia.clients.redis import RedisConnection
from comitia.clients.streams import open_stream
from comitia.cluster_sim.cluster import SimulatedCluster
from comitia.cluster_sim.disk import Fullness
from comitia.wire.redis.encoder import bulk_command

FLOODERS, MAX_PIPELINE = 4, 1024
"""The connections of a flood, and the most commands that each sends at once."""
UNREAD_REPLIES, REPLY_BYTES = 100, 16 << 10
"""A slow reader asks for this many replies of this size."""
SYNC_WAIT_S = 0.3
"""A power failure waits this long for a sync to interrupt."""


class Fault(NamedTuple):
    """A fault in a plan."""

    at_s: float
    kind: str
    lasts_s: float
    seed: int
    """Decides the details, such as the victim, so that they do not depend on other faults."""


class FaultKind(NamedTuple):
    """The description of a kind of fault.  The method of `Injection` with its name injects it."""

    description: str
    lasts_s: tuple[float, float]
    weight: int = 1
    """More for a fault that alone reaches some code, so that seeds draw it more often."""


FAULTS = {
    "crash": FaultKind("a process is killed, and starts again", (0, 4)),
    "power-loss": FaultKind("a machine loses power during a sync, and with it writes", (0, 4)),
    "blackout": FaultKind("all machines lose power", (0, 3)),
    "outage": FaultKind("a majority is down for longer than a lease lasts", (5, 15), 2),
    "restart": FaultKind("a member stops cleanly, and starts again", (0, 2)),
    "pause": FaultKind("one process, or all, stop for a while and then go on", (0.1, 7)),
    "partition": FaultKind("a member is cut off from some others, one way or both", (0.3, 7)),
    "delay": FaultKind("the links of a member are up to 300 times slower", (1, 5)),
    "reset": FaultKind("the connections of a member break again and again", (0.1, 3)),
    "lost-replies": FaultKind("connections to clients break instead of delivering", (1, 6), 3),
    "slow-disk": FaultKind("each sync of a disk takes up to three seconds", (1, 6)),
    "full-disk": FaultKind("one disk, or all, have no space", (1, 8)),
    "wrong-clock": FaultKind("a wall clock jumps by up to a day, and later back", (1, 8)),
    "slow-reader": FaultKind("a client asks for much, and reads it only later", (1, 5)),
    "flood": FaultKind("Redis clients send pipelines as fast as a member takes them", (4, 6)),
    "transfer": FaultKind("an operator hands the leadership over", (0, 0)),
    "membership": FaultKind("an operator replaces a member with a new one", (0, 0)),
}
ONE_AT_A_TIME = ("membership", "wrong-clock", "outage", "flood")
"""An operator makes one change at a time, most clocks must be right, and outages have survivors."""
LOADS = ("flood", "slow-reader")
"""The faults that only clients commit, which excuse no delay of other clients' renewals."""


class FaultInjector:
    """Injects the faults of a plan, each at its time."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.active: list[str] = []
        """The kinds of the faults that last at present."""
        self.on_fault: Callable[[str], None] = lambda kind: None
        self._in_use: set[tuple[object, str]] = set()

    async def run(self, faults: Iterable[Fault]) -> None:
        """Inject `faults`, whose times count from now, and wait until all are over."""
        await asyncio.gather(*map(self._inject, faults))

    def begin(self, kind: str) -> None:
        """Note that a fault begins."""
        self.on_fault(kind)
        self.active.append(kind)

    async def _inject(self, fault: Fault) -> None:
        await asyncio.sleep(fault.at_s)
        if fault.kind in self.active and fault.kind in ONE_AT_A_TIME:
            return
        self.begin(fault.kind)
        injection = Injection(self.cluster, fault, self._in_use)
        inject: Callable[[], Awaitable[None]] = getattr(injection, fault.kind.replace("-", "_"))
        await inject()
        self.active.remove(fault.kind)
        self.cluster.world.note("fault", f"the {fault.kind} is over")


class Injection:
    """One fault, from its beginning to its end."""

    def __init__(
        self, cluster: SimulatedCluster, fault: Fault, in_use: set[tuple[object, str]]
    ) -> None:
        """`in_use` has the attributes of links, disks and machines that any fault has changed."""
        self._in_use = in_use
        self._cluster, self._fault, self._rng = cluster, fault, Random(fault.seed)
        aimed, anyone = self._rng.random() < 0.5, self._rng.choice(cluster.ids)
        self._victim = (aimed and cluster.leader()) or anyone
        self._machine = cluster.machine(self._victim)
        self._others = [id for id in cluster.ids if id != self._victim]

    def _note(self, ids: Iterable[int], detail: str = "") -> None:
        names = ", ".join(f"n{id}" for id in ids)
        self._cluster.world.note("fault", f"{self._fault.kind} of {names} {detail}".rstrip())

    async def _last(self) -> None:
        await asyncio.sleep(self._fault.lasts_s)

    def _one_or_all(self) -> list[int]:
        return [*self._cluster.ids] if self._rng.random() < 0.25 else [self._victim]

    @contextlib.contextmanager
    def _changed(self, things: Iterable[object], name: str, value: object) -> Iterator[None]:
        """Set an attribute of `things` meanwhile, except where another fault has changed it."""
        changed = self._in_use
        before = {(thing, name): getattr(thing, name) for thing in things}
        before = {key: old for key, old in before.items() if key not in changed}
        changed.update(before)
        for thing, _ in before:
            setattr(thing, name, value)
        yield
        changed.difference_update(before)
        for (thing, _), old in before.items():
            setattr(thing, name, old)

    # -- processes --

    async def _down(self, ids: list[int], end: Callable[[int], Awaitable[None]]) -> None:
        """End the members `ids` with `end`, and start them later unless another fault objects."""
        self._note(ids)
        members = self._cluster.members
        for id in ids:
            members[id].holds += 1
        await asyncio.gather(*map(end, ids))
        await self._last()
        for id in ids:
            members[id].holds -= 1
            if not members[id].holds:
                self._cluster.start(id)
            await asyncio.sleep(self._rng.uniform(0, 0.3))

    async def _kill(self, id: int) -> None:
        self._cluster.kill(id)

    async def _lose_power(self, id: int) -> None:
        machine = self._cluster.machine(id)
        machine.on_sync = lambda: self._cluster.lose_power(id)
        await asyncio.sleep(SYNC_WAIT_S)
        machine.on_sync = None
        self._cluster.lose_power(id)

    async def crash(self) -> None:
        await self._down([self._victim], self._kill)

    async def power_loss(self) -> None:
        await self._down([self._victim], self._lose_power)

    async def blackout(self) -> None:
        await self._down([*self._cluster.ids], self._lose_power)

    async def outage(self) -> None:
        ids = self._cluster.ids
        await self._down(sorted(self._rng.sample(ids, (len(ids) + 1) // 2)), self._kill)

    async def restart(self) -> None:
        await self._down([self._victim], self._cluster.stop)

    async def pause(self) -> None:
        self._note(ids := self._one_or_all())
        for id in ids:
            self._cluster.pause(id, self._fault.lasts_s)
        await self._last()

    # -- the network --

    async def partition(self) -> None:
        rng, victim = self._rng, self._victim
        some = rng.sample(self._others, rng.randint(min(1, len(self._others)), len(self._others)))
        direction = rng.choice(("to", "from", "to and from", "to and from"))
        self._note([self._victim], f"{direction} {', '.join(f'n{id}' for id in sorted(some))}")
        pairs = [(victim, other) for other in some if direction != "from"]
        pairs += [(other, victim) for other in some if direction != "to"]
        with self._cluster.cut(*pairs):
            await self._last()

    async def delay(self) -> None:
        self._note([self._victim], f"by a factor of {(factor := self._rng.choice((30, 300)))}")
        links = [self._machine.link_to(self._cluster.machine(id)) for id in self._others]
        with self._changed(links, "slowdown", factor):
            await self._last()

    async def reset(self) -> None:
        self._note([self._victim])
        links = [self._machine.link_to(self._cluster.machine(id)) for id in self._others]
        with self._changed(links, "loss", 0.1):
            await self._last()

    async def lost_replies(self) -> None:
        cluster = self._cluster
        self._note(cluster.ids)
        links = [cluster.machine(id).link_to(cluster.world.clients) for id in cluster.ids]
        with self._changed(links, "loss", self._rng.choice((0.1, 0.3))):
            await self._last()

    # -- disks and clocks --

    async def slow_disk(self) -> None:
        self._note([self._victim], f"to {(sync_s := self._rng.choice((0.02, 0.3, 2)))} s a sync")
        with self._changed([self._machine.disk], "sync_s", sync_s):
            await self._last()

    async def full_disk(self) -> None:
        fullness = self._rng.choice((Fullness.GROWTH, Fullness.ALL))
        self._note(ids := self._one_or_all(), f"for {fullness.name.lower()} writes")
        with self._changed(map(self._cluster.disk, ids), "fullness", fullness):
            await self._last()

    async def wrong_clock(self) -> None:
        error_s = self._rng.choice((-1, 1)) * self._rng.choice((2, 60, 86_400))
        self._note([self._victim], f"by {error_s:+} s")
        with self._changed([self._machine], "clock_error_s", error_s):
            await self._last()

    # -- clients --

    async def slow_reader(self) -> None:
        self._note([self._victim])
        with contextlib.suppress(OSError):  # another fault may break the connection
            reader, writer = await open_stream(self._cluster.address("redis", self._victim), None)
            with contextlib.closing(connection := RedisConnection(reader, writer, 10)):
                value = bytes(REPLY_BYTES)
                writer.write(bulk_command([b"ECHO", value]) * UNREAD_REPLIES)
                await self._last()
                if await connection.receive(UNREAD_REPLIES, 10) != [value] * UNREAD_REPLIES:
                    self._cluster.world.fail("replies", "a slow reader got the wrong replies")

    async def flood(self) -> None:
        self._note([self._victim])
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._fault.lasts_s):
                await asyncio.gather(*map(self._send_pipelines, range(FLOODERS)))

    async def _send_pipelines(self, number: int) -> None:
        at, size = self._cluster.address("redis", self._victim), 16
        commands = [(b"HSET", b"flood:%d" % number, b"%d" % n, b"v") for n in range(MAX_PIPELINE)]
        with (
            contextlib.suppress(OSError),  # another fault may break the connection
            contextlib.closing(await RedisConnection.open(at, 10)) as connection,
        ):
            while True:
                await connection.execute(*commands[:size])
                size = min(2 * size, MAX_PIPELINE)

    # -- operators --

    async def transfer(self) -> None:
        if (leader := self._cluster.leader()) is None:
            return
        target = self._rng.choice(self._cluster.ids)
        self._note([leader], f"to n{target}")
        try:
            await self._cluster.admin(leader, "/leader", {"to": target})
        except OSError as error:
            self._cluster.world.note("operator", str(error) or "no answer in time")

    async def membership(self) -> None:
        self._note([self._victim])
        await self._cluster.replace(self._victim)
