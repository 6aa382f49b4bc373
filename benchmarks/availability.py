"""Measures the outage when a node fails, with real processes and each node in turn.

    python benchmarks/availability.py [PROTOCOL ...]

Three clients on three nodes increment one counter, one command at a time; with abd, which has no
increments, they set and get one key in turn.  Each node is killed (-9) and restarted, partitioned
from the others and reconnected, and paused and resumed; then the leader is, if there is one.  A
client that times out or loses its connection fails over to the next node, and returns to its own
before the next fault.  The next fault waits until all nodes are up, connected and caught up,
because no protocol on three nodes survives the loss of two.

The script prints the longest time between two replies to any client, in ms, from the fault until
the node has been back for a while.  The target is 100 ms for a leaderless protocol, and 1 s for one
with a leader.  Finally it checks that the counter contains every acknowledged increment.

The nodes and the clients share this machine: run the script while it is otherwise idle.
"""

from __future__ import annotations

import asyncio
import signal
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from harness import argument_parser

from comitia import protocols
from comitia.bench.outage import OutageProbe, longest_outage_ms, probing
from comitia.clients.redis import RedisConnection
from comitia.node.admin.status import NodeStatus
from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.torture.partition_proxy import PartitionProxy

IDS = (1, 2, 3)
CLIENT_TIMEOUT_S = 0.3
FAIL_BACK_S, FAULT_S, RECOVERY_S = 0.3, 2.0, 1.2
START_TIMEOUT_S = 30.0
LEADERLESS_MS, WITH_LEADER_MS = 100.0, 1000.0

NodeAction = Callable[[int], object]


def has_recovered(status: NodeStatus, applied: int) -> bool:
    """Return whether a node has reached slot `applied`, its leader and its peers."""
    return (
        status.applied >= applied
        and (status.leader is not None or not status.led)
        and all(peer.connected for peer in status.peers)
    )


class Trial:
    """One protocol on three nodes under load.  The nodes reach each other through a proxy."""

    def __init__(self, protocol: str, directory: Path) -> None:
        self.protocol = protocol
        settings = {"protocol": protocol, "log-level": "warning"}
        self.cluster = LocalCluster(directory, Ports.free(len(IDS)), settings)
        self.proxy = PartitionProxy({id: ports.peer for id, ports in self.cluster.ports.items()})
        commands = [(b"INCR", b"counter")]
        if protocol == "abd":
            commands = [(b"SET", b"key", b"value"), (b"GET", b"key")]
        self.probes = [
            OutageProbe(self.cluster.addresses(IDS[n:] + IDS[:n]), commands, CLIENT_TIMEOUT_S)
            for n in range(len(IDS))
        ]

    async def run(self) -> float:
        """Print every outage; return the longest, in ms."""
        await self.proxy.start()
        self.cluster.relayed = dict(self.proxy.ports)
        try:
            self.cluster.start_all()
            await asyncio.to_thread(list, self.cluster.wait_until_served())
            async with probing(self.probes):
                longest_ms = await self._inject_faults()
            await self._check_counter()
        finally:
            await asyncio.to_thread(self.cluster.stop)
            await self.proxy.close()
        return longest_ms

    async def _inject_faults(self) -> float:
        cluster, proxy = self.cluster, self.proxy
        await asyncio.sleep(1.0)
        since_s = time.monotonic()
        await asyncio.sleep(2.0)
        calm_ms = longest_outage_ms(self.probes, since_s, time.monotonic())
        rate = sum(at >= since_s for probe in self.probes for at in probe.served_s) / 2.0
        print(f"{self.protocol}: {rate:,.0f} answers/s, calm {calm_ms:.0f} ms", flush=True)

        def sending(number: signal.Signals) -> NodeAction:
            return lambda id: cluster.processes[id].send_signal(number)

        return max(
            await self._each_node("killed", sending(signal.SIGKILL), self._restart),
            await self._each_node("cut off", proxy.cut, lambda _: proxy.heal()),
            await self._each_node("stopped", sending(signal.SIGSTOP), sending(signal.SIGCONT)),
        )

    def _restart(self, id: int) -> None:
        self.cluster.processes[id].wait()
        self.cluster.start(id)

    async def _each_node(self, fault: str, inject: NodeAction, undo: NodeAction) -> float:
        """Inject one kind of fault at each node, then at the leader; return the worst outage."""
        outages = []
        for victim in (*IDS, None):
            statuses = await self._wait_until_recovered()
            leader = next((each.node for each in statuses if each.leader == each.node), None)
            if (id := victim or leader) is None:
                continue
            for probe in self.probes:
                probe.fail_back()  # otherwise a few faults may leave all of them at one node
            await asyncio.sleep(FAIL_BACK_S)
            since_s = time.monotonic()
            inject(id)
            await asyncio.sleep(FAULT_S)
            undo(id)
            await asyncio.sleep(RECOVERY_S)
            outage_ms = longest_outage_ms(self.probes, since_s, time.monotonic())
            outages.append((outage_ms, f"n{id}{' (leader)' if id == leader else ''}"))
        print(f"  {fault:8}", ", ".join(f"{name} {ms:.0f} ms" for ms, name in outages), flush=True)
        return max(ms for ms, _ in outages)

    async def _statuses(self) -> list[NodeStatus]:
        statuses = [await asyncio.to_thread(self.cluster.status, id) for id in IDS]
        return [status for status in statuses if status is not None]

    async def _wait_until_recovered(self) -> list[NodeStatus]:
        """Wait until all nodes are up, connected and caught up; return their statuses."""
        deadline_s = time.monotonic() + START_TIMEOUT_S
        applied = max((status.applied for status in await self._statuses()), default=0)
        while time.monotonic() < deadline_s:
            statuses = await self._statuses()
            if sum(has_recovered(status, applied) for status in statuses) == len(IDS):
                return statuses
            await asyncio.sleep(0.05)
        raise SystemExit(f"{self.protocol}: not all nodes came back")

    async def _check_counter(self) -> None:
        """Check that each acknowledged increment counts once, and any other at most once."""
        acknowledged = sum(len(probe.served_s) for probe in self.probes)
        sent = sum(probe.sent for probe in self.probes)
        errors = sum((probe.errors for probe in self.probes), Counter())
        listed = ", ".join(f"{count} {error}" for error, count in sorted(errors.items()))
        print(f"  {acknowledged} answered; {listed}")
        if self.protocol == "abd":
            return
        (at,) = self.cluster.addresses([1])
        with closing(await RedisConnection.open(at, START_TIMEOUT_S)) as connection:
            [reply] = await connection.execute((b"GET", b"counter"))
        assert acknowledged <= int(reply) <= sent, (acknowledged, reply, sent)


def trial(protocol: str) -> float:
    """Return the longest outage of `protocol`, in ms."""
    with tempfile.TemporaryDirectory(dir=".", prefix="availability-") as directory:
        return asyncio.run(Trial(protocol, Path(directory).resolve()).run())


def main() -> None:
    """Print all outages, and then each protocol's longest beside its target."""
    parser = argument_parser(__doc__)
    parser.add_argument("protocol", nargs="*", default=["caspaxos", "abd", "raft", "viewstamped"])
    names = parser.parse_args().protocol
    leaderless = {name: protocols.load(name).make_request is not None for name in names}
    worst = {name: trial(name) for name in names}
    print(f"\n{'longest outage':42} {'ms':>6}   target")
    for name, longest in worst.items():
        target = LEADERLESS_MS if leaderless[name] else WITH_LEADER_MS
        verdict = "met" if longest <= target else "NOT MET"
        print(f"{name:42} {longest:6.0f}   {target:.0f} ms, {verdict}")


if __name__ == "__main__":
    main()
