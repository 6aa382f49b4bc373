"""`comitia bench --protocol`: each protocol in turn on fresh nodes of this machine."""

from __future__ import annotations

import asyncio
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import click
import msgspec

from comitia import protocols
from comitia.bench.load import RedisLoad, measure_redis
from comitia.bench.outage import outage_ms
from comitia.cli.support.progress import progress_bar
from comitia.node.config import ConfigError
from comitia.ops.local_cluster import LocalCluster, NodeFailed
from comitia.ops.temporary_cluster import protocol_options, temporary_cluster
from comitia.system.event_loop import run
from comitia.system.signals import stopping_like_ctrl_c

LOADS = (
    RedisLoad("1", "set", 1, 1),
    RedisLoad("64", "set", 64, 1),
    RedisLoad("256", "set", 256, 1),
    RedisLoad("64 x 16", "set", 64, 16),
)
COST_METRICS = {
    "messages": "comitia_link_sent_frames_total",
    "bytes": "comitia_link_sent_bytes_total",
    "syncs": "comitia_wal_sync_duration_seconds_count",
}
CATCH_UP_TIMEOUT_S = 60.0


class LoadCosts(msgspec.Struct, kw_only=True):
    """The results of one load; the last three are totals of all nodes, per operation."""

    clients: int
    pipeline: int
    per_second: float
    p50_ms: float
    p99_ms: float
    messages: float
    bytes: float
    syncs: float
    errors: dict[str, int]


class ProtocolResult(msgspec.Struct, kw_only=True):
    """The results of one protocol."""

    protocol: str
    led: bool = True
    loads: dict[str, LoadCosts] = {}
    leader_lost_ms: list[float] = []
    """For each time the leader was killed: the longest time in which no client was served."""
    other_lost_ms: list[float] = []
    """The same for each time another member was killed."""
    failure: str | None = None
    """The reason why the other results are missing."""


class ComparisonSettings(msgspec.Struct, kw_only=True, frozen=True):
    """The settings of a measurement."""

    seconds: float
    keys: int
    size: int
    """The size of a value, in bytes."""
    kills: int
    where: Path
    """The nodes' data are in a directory below this one."""
    options: str = ""
    """Options of the protocols."""

    @property
    def steps(self) -> int:
        """Return the largest number of steps for one protocol."""
        return 1 + len(LOADS) + 2 * self.kills


def compare_all(wanted: str, settings: ComparisonSettings, plot: Path | None, output: str) -> int:
    """Measure the `wanted` protocols and show them; return the exit code.

    Raises UsageError, ClickException.
    """
    from comitia.bench.comparison_chart import check_plot, draw, table

    names = select_protocols(wanted, settings.options)
    if plot is not None:
        check_plot(plot)
    with stopping_like_ctrl_c(), progress_bar(len(names) * settings.steps) as bar:
        found = [measure_protocol(name, settings, bar.advance) for name in names]
    if plot is not None:
        draw(found, plot)
    if output == "json":
        click.echo(msgspec.json.encode(found))
    else:
        table(found)
    return 1 if any(each.failure for each in found) else 0


def select_protocols(wanted: str, options: str = "") -> tuple[str, ...]:
    """Return the `wanted` protocols that accept these `options`.  Raises UsageError."""
    from comitia.frontends.registry import servable_protocols

    names = servable_protocols()
    listed = names if wanted == "all" else tuple(dict.fromkeys(wanted.split(",")))
    for name in listed:
        if name not in names:
            raise click.UsageError(f"{name!r} serves no clients; those that do: {', '.join(names)}")
        try:
            protocol_options(protocols.load(name), options)
        except ConfigError as error:
            raise click.UsageError(str(error)) from error
    return listed


Tell = Callable[[str], None]
"""Called with the current activity, once per step."""


def measure_protocol(protocol: str, settings: ComparisonSettings, tell: Tell) -> ProtocolResult:
    """Measure `protocol` on fresh nodes."""
    found = ProtocolResult(protocol=protocol)
    with tempfile.TemporaryDirectory(prefix="comitia-bench-", dir=settings.where) as directory:
        select_protocols = {"log-level": "warning", "options": settings.options}
        cluster = temporary_cluster(Path(directory), protocol, select_protocols)
        try:
            tell(f"{protocol}: starting {len(cluster.ids)} nodes")
            cluster.start_all()
            if cluster.gateway is not None:
                cluster.gateway.start()
                cluster.gateway.wait_until_served()
            for status in cluster.wait_until_served():
                found.led = status.led
            for load in LOADS:
                tell(f"{protocol}: SET, {load.name} clients")
                found.loads[load.name] = _measure_load(cluster, load, settings)
            for lost, kind in _victims(found.led, settings.kills):
                tell(f"{protocol}: kill -9 of {kind}")
                asyncio.run(_measure_outage(cluster, lost, found))
        except (NodeFailed, OSError, TimeoutError) as error:
            found.failure = _crash_report(cluster) or str(error) or "no answer in time"
        finally:
            cluster.stop()
    return found


def _crash_report(cluster: LocalCluster) -> str | None:
    """Return the end of the log of a node that ended by itself, or None."""
    for id, process in cluster.processes.items():
        if (code := process.poll()) is not None:
            return f"n{id} ended with code {code}; the end of its log:\n{cluster.tail(id)}"
    return None


def _measure_load(
    cluster: LocalCluster, load: RedisLoad, settings: ComparisonSettings
) -> LoadCosts:
    """Measure a load; clients go to the leader, or to every member if the protocol has none."""
    leader = cluster.leader()
    targets = cluster.addresses(cluster.ids if leader is None else [leader])
    before = _counters(cluster)
    measured = run(measure_redis(load, targets, settings.seconds, settings.keys, settings.size))
    spent = {name: count - before[name] for name, count in _counters(cluster).items()}
    p50_ms, p99_ms = measured.percentiles(50, 99)
    return LoadCosts(
        clients=load.clients,
        pipeline=load.pipeline,
        per_second=measured.rate,
        p50_ms=p50_ms,
        p99_ms=p99_ms,
        errors=measured.errors,
        **{name: count / max(1, measured.answered) for name, count in spent.items()},
    )


def _counters(cluster: LocalCluster) -> dict[str, float]:
    """Return the sums of the COUNTED values over all nodes."""
    sums = dict.fromkeys(COST_METRICS, 0.0)
    for id in cluster.processes:
        with urllib.request.urlopen(f"http://{cluster.http(id)}/metrics", timeout=10) as answer:
            lines = answer.read().decode().splitlines()
        values = dict(line.rsplit(" ", 1) for line in lines if not line.startswith("#"))
        for name, metric in COST_METRICS.items():
            sums[name] += float(values[metric])
    return sums


def _victims(led: bool, kills: int) -> Iterator[tuple[bool, str]]:
    """Yield for each kill whether the leader is to die, and the name of the victim."""
    if led:
        yield from [(True, "the leader")] * kills
        yield from [(False, "a follower")] * kills
    else:
        yield from [(False, "a member")] * kills


async def _measure_outage(cluster: LocalCluster, lost: bool, found: ProtocolResult) -> None:
    """Kill the leader or another member under load, note the outage, and start the victim again."""
    leader = cluster.leader()
    victim = leader if lost and leader is not None else next(i for i in cluster.ids if i != leader)
    others = cluster.addresses([id for id in cluster.ids if id != victim])
    times_ms = found.leader_lost_ms if lost else found.other_lost_ms
    times_ms.append(await outage_ms(others, lambda: cluster.kill(victim)))
    cluster.start(victim)
    deadline_s = time.monotonic() + CATCH_UP_TIMEOUT_S
    while not _caught_up(cluster, victim):
        if time.monotonic() > deadline_s:
            raise TimeoutError(f"n{victim} did not catch up after it was killed")
        await asyncio.sleep(0.1)


def _caught_up(cluster: LocalCluster, id: int) -> bool:
    """Return whether node `id` has caught up with the others, and they can send to it."""
    statuses = [status for each in cluster.ids if (status := cluster.status(each)) is not None]
    own = next((status for status in statuses if status.node == id), None)
    return (
        own is not None
        and len(statuses) == len(cluster.ids)
        and (own.leader is not None or not own.led)
        and all(status.applied <= own.applied for status in statuses)
        and all(peer.connected for status in statuses for peer in status.peers)
    )
