"""Directed scenarios on simulated lines, with production's thresholds and options."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from itertools import permutations
from typing import Any

import hiredis

from comitia import protocols
from comitia.bft import BftClient, CommandFailed
from comitia.clients.redis import RedisConnection
from comitia.cluster_sim.cluster import Hardware, SimulatedCluster
from comitia.cluster_sim.plan import Plan
from comitia.cluster_sim.run import RunResult, run
from comitia.cluster_sim.scenario import Scenario

KB, MB = 1000, 1_000_000
LOG_LINES = 40


def run_scenario(
    scenario: Scenario,
    protocol: str = "raft",
    nodes: int | None = None,
    *,
    seed: int = 1,
    options: dict[str, Any] | None = None,
    liars: dict[int, tuple[str, ...]] | None = None,
    socket_bytes: int = 256 << 10,
    **settings: Any,
) -> RunResult:
    """Run `scenario` on a healthy cluster, in a fork.  A failed assertion is its `violation`."""
    found, options, faulty = protocols.load(protocol), options or {}, ()
    nodes = nodes or (4 if found.byzantine else 3)
    if found.byzantine:
        options = {**found.server_options, "members_ask": False, **options}
        faulty = tuple((liars or {nodes: ()}).items())
    hardware = Hardware(log_bytes=64 << 20, segment_bytes=4 << 20, socket_bytes=socket_bytes)
    plan = Plan(seed, None, nodes, 10, hardware, settings | {"options": options}, (), 0)
    return run(found, plan._replace(faulty=faulty), scenario)


def check_scenario(scenario: Scenario, *arguments: Any, **options: Any) -> None:
    """Like `run_scenario`, but fail with the end of the log unless the scenario passes."""
    result = run_scenario(scenario, *arguments, **options)
    assert not result.violation, "\n".join(map(str, (*result.log[-LOG_LINES:], *result.violation)))


def set_lines(
    cluster: SimulatedCluster,
    mbit: float | None,
    ids: Iterable[int] = (),
    *,
    round_trip_ms: float = 20,
    local_clients: bool = False,
    **line: float,
) -> None:
    """Give each of the members `ids`, or all, a line; see `Machine.set_bandwidth`.

    The traffic of `local_clients` bypasses these lines.
    """
    clients = cluster.world.clients
    for machine in map(cluster.machine, ids or cluster.ids):
        machine.set_bandwidth(mbit, **line)
        machine.link_to(clients).is_local = clients.link_to(machine).is_local = local_clients
    for one, other in permutations(map(cluster.machine, cluster.ids), 2):
        one.link_to(other).distance_s = round_trip_ms / 2000


def client_bytes(cluster: SimulatedCluster) -> tuple[int, int]:
    """Return the bytes that the scenario's clients have sent, and those that they have received."""
    clients, members = cluster.world.clients, [*map(cluster.machine, cluster.ids)]
    sent = sum(clients.link_to(each).carried_bytes for each in members)
    return sent, sum(each.link_to(clients).carried_bytes for each in members)


def now() -> float:
    return asyncio.get_running_loop().time()


def epoch(cluster: SimulatedCluster) -> int:
    return max(host.view.epoch for host in cluster.hosts().values())


def logged(cluster: SimulatedCluster, text: str) -> list[str]:
    return [str(line) for line in cluster.world.log if text in line.text]


class Client:
    """A PBFT client with the key c`number` (1 to 5), or a Redis connection to member `number`."""

    def __init__(self, cluster: Any, number: int, timeout_ms: int | None = None) -> None:
        self._cluster, self._number, self._timeout_ms = cluster, number, timeout_ms
        self.bft: BftClient | None = None
        self._redis: RedisConnection | None = None

    async def call(self, *words: str | bytes) -> str:
        """Return "" after a success, or else the error."""
        try:
            await (self._call_bft if self._cluster.protocol.byzantine else self._call_redis)(words)
        except (CommandFailed, hiredis.ReplyError, OSError) as error:
            return str(error) or type(error).__name__
        return ""

    async def write(self, count: int, size: int) -> None:
        """Set key0, key1 and so on to `size` bytes, one after the other.  All must succeed."""
        for number in range(count):
            error = await self.call("SET", f"key{number}", bytes(size))
            assert not error, f"write {number}: {error}"

    async def _call_bft(self, words: Iterable[str | bytes]) -> None:
        if self.bft is None:
            settings = self._cluster.client_settings(f"c{self._number}")
            settings.timeout_ms = self._timeout_ms or settings.timeout_ms
            self.bft = await BftClient(settings).__aenter__()
        await self.bft.call(*words)

    async def _call_redis(self, words: Iterable[str | bytes]) -> None:
        address = self._cluster.address("redis", self._number)
        redis, self._redis = self._redis, None  # an OSError makes it unusable
        redis = redis or await RedisConnection.open(address, (self._timeout_ms or 600_000) / 1000)
        (reply,) = await redis.execute([w if isinstance(w, bytes) else w.encode() for w in words])
        self._redis = redis
        if isinstance(reply, hiredis.ReplyError):
            raise reply


class Probe:
    """Writes a few bytes after every `pause_s`, and measures the longest time without a success."""

    def __init__(self, client: Client, pause_s: float = 0.5) -> None:
        self.done = self.failed = 0
        self._last_s, self._longest_s = now(), 0.0
        self.task = asyncio.create_task(self._run(client, pause_s))

    async def _run(self, client: Client, pause_s: float) -> None:
        while True:
            if await client.call("INCR", "probe"):
                self.failed += 1
            else:
                self._longest_s, self._last_s, self.done = self.longest_s, now(), self.done + 1
            await asyncio.sleep(pause_s)

    @property
    def longest_s(self) -> float:
        return max(self._longest_s, now() - self._last_s)
