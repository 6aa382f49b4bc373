"""Faults of the processes, disks, links, clocks and ports of a real cluster."""

from __future__ import annotations

import asyncio
import glob
import json
import os
import resource
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from random import Random

from comitia.clients.request_gate import RequestGate
from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.torture.partition_proxy import PartitionProxy

RECOVERY_TIMEOUT_S = 90.0
"""The time within which a cluster must be whole again."""
STOP_TIMEOUT_S = 10.0
"""The time that a clean stop may take."""
OLD_COPY_TIMEOUT_S = 15.0
HOUR = "3600"
FAULTS = (
    "kill", "kill-all", "pause", "stop", "cut", "full-disk", "new-ports", "lost-disk", "old-copy",
    "wrong-clock", "restore",
)  # fmt: skip


class RecoveryTimeout(Exception):
    """The cluster did not recover; the text names the fault."""


def faketime() -> str | None:
    """Return the library that gives a process another clock; Debian's package faketime has it."""
    found = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    return found[0] if found else None


def wrong_wall_clock() -> dict[str, str]:
    """Return the variables with which a process takes its wall clock from libfaketime."""
    return {
        "LD_PRELOAD": faketime() or "",
        "DONT_FAKE_MONOTONIC": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        # Otherwise timed waits end at once, and Python's threads spin for the interpreter lock.
        "FAKETIME_FORCE_MONOTONIC_FIX": "0",
    }


class FaultInjector:
    """Injects one fault after the other, never more than the protocol tolerates at a time."""

    def __init__(
        self,
        cluster: LocalCluster,
        relay: PartitionProxy,
        random: Random,
        slack: float = 1.0,
        gate: RequestGate | None = None,
        *,
        at_leader: bool = False,
    ) -> None:
        """Every step may take `slack` times as long as on a quiet machine.

        Backups are restored only if the clients stand behind a `gate`.  With `at_leader`, every
        fault of one member hits the leader.
        """
        self.slack, self.gate, self.at_leader = slack, gate, at_leader
        self.cluster, self.relay, self.random = cluster, relay, random
        self.counts: dict[str, int] = {}
        self.wrong: list[str] = []
        self.notes: list[str] = []

    @property
    def possible(self) -> list[str]:
        """The names of the faults that are possible with this protocol and machine."""
        left_out = set()
        if self.cluster.settings["protocol"] in ("abd", "pbft"):  # their members can never change
            left_out |= {"lost-disk", "old-copy"}
        if not self.cluster.relayed:
            left_out |= {"cut", "new-ports"}
        if faketime() is None:
            left_out.add("wrong-clock")
        if sys.platform != "linux":
            left_out.add("full-disk")
        if self.gate is None:
            left_out.add("restore")
        return [name for name in FAULTS if name not in left_out]

    async def run(self, names: list[str], over: Callable[[], bool]) -> None:
        """Inject faults until `over`.  Raises Stuck."""
        while not over():
            name = self.random.choice(names)
            self.notes.append(f"{time.strftime('%H:%M:%S')} {name}")
            await getattr(self, name.replace("-", "_"))()
            self.counts[name] = self.counts.get(name, 0) + 1
            await self.whole(name)
            await asyncio.sleep(self.random.uniform(0.2, 2))

    async def whole(self, after: str) -> None:
        """Wait until every node serves, is reachable and has caught up.  Raises Stuck."""
        timeout_s = self.slack * RECOVERY_TIMEOUT_S
        deadline_s = time.monotonic() + timeout_s
        while not await asyncio.to_thread(self._is_whole):
            if time.monotonic() > deadline_s:
                raise RecoveryTimeout(f"the cluster is not whole {timeout_s:.0f} s after {after}")
            await asyncio.sleep(0.2)

    def _is_whole(self) -> bool:
        found = [self.cluster.status(id) for id in self.cluster.ids]
        statuses = [status for status in found if status is not None]
        if len(statuses) < len(found):
            return False
        last = max(status.committed for status in statuses)
        # Where replicas may lie, one may leave a view alone, and the others do not follow it.
        leading = sum(status.leader is not None for status in statuses)
        led = leading >= (statuses[0].quorum or len(found))
        return all(
            (led or not status.led)
            and status.node in status.voters
            and status.disk is None
            and (not status.led or last - status.applied < 1000)
            and sum(peer.connected for peer in status.peers) >= len(found) - 1
            for status in statuses
        )

    def victim(self) -> int:
        """Return a node, at least half of the time a leader, where a fault does most harm."""
        leading = [
            id
            for id in self.cluster.ids
            if (status := self.cluster.status(id)) is not None and status.leader == status.node
        ]
        aimed = leading and (self.at_leader or self.random.random() < 0.5)
        return self.random.choice(leading if aimed else list(self.cluster.ids))

    async def start(self, id: int, **environment: str) -> None:
        """Start node `id`, with additional variables in its environment."""
        before = {name: os.environ.get(name) for name in environment}
        os.environ.update(environment)
        try:
            self.cluster.start(id)
        finally:
            for name, value in before.items():
                if value is None:
                    del os.environ[name]
                else:
                    os.environ[name] = value

    async def end(self, id: int, number: signal.Signals = signal.SIGKILL) -> int:
        """End node `id`; return its exit code."""
        process = self.cluster.processes.pop(id)
        process.send_signal(number)
        try:
            return await asyncio.to_thread(process.wait, self.slack * STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self.wrong.append(
                f"n{id} did not end {self.slack * STOP_TIMEOUT_S:.0f} s after {number.name}"
            )
            process.kill()
            return await asyncio.to_thread(process.wait)

    async def kill(self) -> None:
        """End a node with kill -9, and start it soon after."""
        id = self.victim()
        await self.end(id)
        await asyncio.sleep(self.random.uniform(0, 3))
        await self.start(id)

    async def kill_all(self) -> None:
        """Kill all nodes at once, as in a power failure."""
        for id in self.cluster.ids:
            await self.end(id)
        for id in self.cluster.ids:
            await self.start(id)
            await asyncio.sleep(self.random.uniform(0, 1))

    async def pause(self) -> None:
        """Pause a process, as when a virtual machine is moved."""
        process = self.cluster.processes[self.victim()]
        process.send_signal(signal.SIGSTOP)
        await asyncio.sleep(self.random.uniform(0.2, 7))
        process.send_signal(signal.SIGCONT)

    async def stop(self) -> None:
        """Stop a node cleanly, and start it again."""
        id = self.victim()
        if (code := await self.end(id, signal.SIGTERM)) != 0:
            self.wrong.append(f"n{id} ended with code {code} after SIGTERM")
        await self.start(id)

    async def cut(self) -> None:
        """Cut the links of one node, in one direction or both."""
        id = self.victim()
        others = [other for other in self.cluster.ids if other != id]
        some = self.random.sample(others, self.random.randint(1, len(others)))
        ways = self.random.choice(([0], [1], [0, 1]))
        for other in some:
            for way in ways:
                self.relay.cut_way(*((id, other) if way else (other, id)))
        await asyncio.sleep(self.random.uniform(0.5, 6))
        self.relay.mend()

    async def full_disk(self) -> None:
        """Fill the disk of one node: its files cannot grow."""
        if sys.platform == "linux":
            pid = self.cluster.processes[self.victim()].pid
            unlimited = resource.prlimit(pid, resource.RLIMIT_FSIZE)
            resource.prlimit(pid, resource.RLIMIT_FSIZE, (1 << 14, unlimited[1]))
            await asyncio.sleep(self.random.uniform(1, 8))
            resource.prlimit(pid, resource.RLIMIT_FSIZE, unlimited)
        else:
            raise NotImplementedError("only Linux can change the limits of another process")

    async def new_ports(self) -> None:
        """Restart one node, or all at once, with other ports."""
        moving = list(self.cluster.ids)
        if self.random.random() < 0.7:
            moving = [self.victim()]
        free = iter(Ports.free(len(moving)).values())
        for id in moving:
            await self.end(id, signal.SIGTERM)
            self.cluster.ports[id] = next(free)
            self.cluster.relayed[id] = await self.relay.move(id, self.cluster.ports[id].peer)
        for id in moving:
            await self.start(id)

    async def wrong_clock(self) -> None:
        """Run a node with a clock that is wrong by an hour, while clients use locks."""
        id = self.victim()
        assert faketime() is not None
        await self.end(id, signal.SIGTERM)
        sign = self.random.choice("+-")
        await self.start(id, FAKETIME=f"{sign}{HOUR}", **wrong_wall_clock())
        await self.whole(f"n{id} came back with a clock that is {sign}{HOUR} s off")
        await asyncio.sleep(self.random.uniform(1, 8))
        await self.end(id, signal.SIGTERM)
        await self.start(id)

    async def lost_disk(self) -> None:
        """Restart a node with an empty disk: the others refuse it, and an operator replaces it."""
        id = self.victim()
        await self.end(id)
        self._lose(id)
        await self.start(id)
        await self.replace(id)

    async def old_copy(self) -> None:
        """Restart a node with an older copy of its disk: it ends by itself, and is replaced."""
        id = self.victim()
        folder, copy = self.cluster.data / f"n{id}", self.cluster.data / f"copy-of-n{id}"
        shutil.rmtree(copy, ignore_errors=True)
        await asyncio.to_thread(_copy, folder, copy)
        await asyncio.sleep(self.random.uniform(6, 12))  # the others record how far it has come
        await self.end(id)
        self._lose(id)
        await asyncio.to_thread(shutil.copytree, copy, folder, dirs_exist_ok=True)
        shutil.rmtree(copy)
        await self.start(id)
        process = self.cluster.processes.pop(id)
        try:
            code = await asyncio.to_thread(process.wait, self.slack * OLD_COPY_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self.wrong.append(f"n{id} runs on an older copy of its disk")
            process.kill()
            code = await asyncio.to_thread(process.wait)
        # A copy made while the node wrote may also lack the snapshot that its log begins with.
        told = any(words in self.cluster.tail(id) for words in ("older copy", "is missing"))
        if code == 0 or not told:
            self.wrong.append(f"n{id} on an older copy of its disk ended with {code} unexplained")
        self._lose(id)
        await self.start(id)
        await self.replace(id)

    async def restore(self) -> None:
        """Take a backup, lose all disks, and make a new cluster of the backup at the same ports."""
        assert self.gate is not None
        cluster = self.cluster
        backup, made = cluster.data / "backup", cluster.data / "restored"
        with self.gate.closed():
            await self._operate("backup", str(backup), *self._naming(cluster.ids))
            for id in cluster.ids:
                await self.end(id)
                self._lose(id)
            words = ("restore", str(backup), f"--data={made}", "--lost", "--yes", "--output=json")
            cluster.settings["cluster"] = json.loads(await self._operate(*words))["made"]["cluster"]
            self.relay.numbers.clear()
            for id in cluster.ids:
                for path in (made / f"n{id}").iterdir():
                    path.rename(cluster.data / f"n{id}" / path.name)
                await self.start(id)
        shutil.rmtree(made)
        backup.unlink()

    def _naming(self, ids: Iterable[int]) -> list[str]:
        """Return the options with which a command finds these nodes."""
        return [f"--node={self.cluster.http(id)}" for id in ids]

    async def _operate(self, *words: str) -> str:
        """Repeat a command of `comitia` until it succeeds; return its output.  Raises Stuck."""
        deadline_s = time.monotonic() + self.slack * RECOVERY_TIMEOUT_S
        while True:
            done = await asyncio.to_thread(
                subprocess.run,
                [sys.executable, "-P", "-m", "comitia", *words],
                capture_output=True,
                text=True,
            )
            if done.returncode == 0:
                return done.stdout
            if time.monotonic() > deadline_s:
                raise RecoveryTimeout(
                    f"comitia {' '.join(words)} keeps failing: {done.stdout}{done.stderr}"
                )
            await asyncio.sleep(1)

    def _lose(self, id: int) -> None:
        """Lose the disk of node `id`; only its log messages are kept, for people."""
        folder = self.cluster.data / f"n{id}"
        for path in folder.iterdir():
            if path.is_dir():
                shutil.rmtree(path)
            elif path.name != "log":
                path.unlink()

    async def replace(self, id: int) -> None:
        """Let an operator replace the member that runs in the place of node `id`."""
        status = None
        deadline_s = time.monotonic() + self.slack * RECOVERY_TIMEOUT_S
        while status is None and time.monotonic() < deadline_s:
            await asyncio.sleep(0.3)
            status = await asyncio.to_thread(self.cluster.status, id)
        if status is None:
            raise RecoveryTimeout(f"n{id} does not come up with an empty disk")
        others = self._naming(other for other in self.cluster.ids if other != id)
        await self._operate("members", "replace", f"n{status.node}", "--yes", *others)
        if (now := await asyncio.to_thread(self.cluster.status, id)) is not None:
            self.relay.numbers[now.node] = id


def _copy(folder: Path, copy: Path) -> None:
    """Copy a data folder while its node writes: files that vanish meanwhile are not in the copy."""

    def ignore(_: str, names: list[str]) -> list[str]:
        return [name for name in names if name.startswith("spare") or name == "log"]

    for _ in range(20):
        try:
            shutil.copytree(folder, copy, ignore=ignore)
            return
        except (shutil.Error, FileNotFoundError):
            shutil.rmtree(copy, ignore_errors=True)
    raise RecoveryTimeout(f"{folder} changes too fast to be copied")
