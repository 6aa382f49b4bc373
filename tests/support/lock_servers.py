"""Real servers of each kind that keeps locks: processes on loopback, to be killed and lied to."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import redis

from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.system.ports import free_block, free_ports
from comitia.torture.faults import wrong_wall_clock

HOUR_MS = 3_600_000


def answers(port: int) -> bool:
    try:
        socket.create_connection(("127.0.0.1", port), timeout=1).close()
    except OSError:
        return False
    return True


class Servers:
    """Processes of one kind.

    `clock` sets what the first of them takes the time for, as in "+1h", and with it every program
    that is started in `environment`.
    """

    scheme = ""
    jumps = True
    """Can such a process be lied to about the time?"""
    fair = True

    def __init__(self, folder: Path, count: int = 3) -> None:
        self.folder, self.count = folder, count
        self.ports = free_ports(3 * count)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.clock("+0")

    def clock(self, shows: str) -> None:
        (self.folder / "clock").write_text(shows)

    @property
    def environment(self) -> dict[str, str]:
        return os.environ | {
            **wrong_wall_clock(),
            "FAKETIME_TIMESTAMP_FILE": str(self.folder / "clock"),
            "FAKETIME_NO_CACHE": "1",
        }

    @property
    def url(self) -> str:
        return self.at(self.ports[: self.count])

    def at(self, where: list[int]) -> str:
        return f"{self.scheme}://" + ",".join(f"127.0.0.1:{port}" for port in where)

    def words(self, index: int) -> list[str]:
        """Return the command that runs one of them."""
        raise NotImplementedError

    def start(self, index: int) -> None:
        with (self.folder / f"log{index}").open("ab") as log:
            self.processes[index] = subprocess.Popen(
                self.words(index),
                env=self.environment if index == 0 and self.jumps else None,
                stdout=log,
                stderr=log,
            )

    def start_all(self) -> None:
        for index in range(self.count):
            self.start(index)
        self.wait()

    def wait(self) -> None:
        deadline_s = time.monotonic() + 90
        while not all(answers(port) for port in self.ports[: self.count]):
            assert time.monotonic() < deadline_s, (self.folder / "log0").read_text()[-2000:]
            time.sleep(0.05)

    def leader(self) -> int:
        """Return which of them leads, if one does."""
        return 0

    def kill(self, index: int) -> None:
        self.processes[index].kill()
        self.processes[index].wait()

    def stop(self) -> None:
        for index in self.processes:
            self.kill(index)


class Comitia(Servers):
    scheme = "comitia"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.cluster = LocalCluster(folder / "data", Ports.free(3))
        self.ports = [at.redis for at in self.cluster.ports.values()]

    def start(self, index: int) -> None:
        if index:
            self.cluster.start(index + 1)
            return
        before = dict(os.environ)
        os.environ |= self.environment
        try:
            self.cluster.start(1)
        finally:
            os.environ.clear()
            os.environ |= before

    def wait(self) -> None:
        list(self.cluster.wait_until_served())

    def leader(self) -> int:
        leader = self.cluster.leader()
        assert leader is not None
        return leader - 1

    def kill(self, index: int) -> None:
        self.cluster.kill(index + 1)

    def stop(self) -> None:
        self.cluster.stop()


class EtcdDoor(Comitia):
    """A cluster of Comitia, reached as if it were etcd."""

    scheme = "etcd"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        first = self.cluster.doors["etcd"] = free_block(range(3))
        self.ports = [first, first + 1, first + 2]


class ZooKeeperDoor(Comitia):
    """The same cluster, by its ports for ZooKeeper's clients."""

    scheme = "zookeeper"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.cluster.doors = {"zookeeper": free_block(range(3))}
        self.ports = [self.cluster.door("zookeeper", id) for id in self.cluster.ids]


class Redis(Servers):
    """With `appendfsync always`, as Redlock needs it."""

    scheme, fair = "redis", False
    jumps = False  # its allocator and libfaketime wait for each other
    _ahead_ms = 0

    def clock(self, shows: str) -> None:
        """Do to the keys of the first master what a jump of its clock does to them."""
        super().clock(shows)
        ahead_ms = int(shows.rstrip("h")) * HOUR_MS
        jump_ms, self._ahead_ms = ahead_ms - self._ahead_ms, ahead_ms
        if not jump_ms:
            return
        with redis.Redis(port=self.ports[0]) as master:
            for key in master.scan_iter():
                if (left_ms := master.pttl(key)) >= 0:
                    master.pexpire(key, left_ms - jump_ms)

    def words(self, index: int) -> list[str]:
        folder = self.folder / f"redis{index}"
        folder.mkdir(exist_ok=True)
        options = "--bind 127.0.0.1 --appendonly yes --appendfsync always"
        return ["redis-server", "--port", str(self.ports[index]), "--dir", str(folder),
                *options.split(), "--save", ""]  # fmt: skip


class Etcd(Servers):
    scheme, jumps = "etcd", False  # Go asks the kernel itself: only its client is lied to

    def words(self, index: int) -> list[str]:
        n = self.count
        client = [f"http://127.0.0.1:{port}" for port in self.ports[:n]]
        peer = [f"http://127.0.0.1:{port}" for port in self.ports[n : 2 * n]]
        return [
            "etcd", "--name", f"e{index}", "--data-dir", str(self.folder / f"etcd{index}"),
            "--listen-client-urls", client[index], "--advertise-client-urls", client[index],
            "--listen-peer-urls", peer[index], "--initial-advertise-peer-urls", peer[index],
            "--initial-cluster", ",".join(f"e{i}={at}" for i, at in enumerate(peer)),
            "--heartbeat-interval", "200", "--election-timeout", "2000",
        ]  # fmt: skip

    def leader(self) -> int:
        """Return which of them leads, once all know it."""
        while True:
            with contextlib.suppress(OSError):
                told = [self.status(port) for port in self.ports[: self.count]]
                numbers = [each["header"]["member_id"] for each in told]
                if len({each.get("leader", "0") for each in told}) == 1 and "leader" in told[0]:
                    return numbers.index(told[0]["leader"])
            time.sleep(0.1)

    def status(self, port: int) -> dict[str, Any]:
        url = f"http://127.0.0.1:{port}/v3/maintenance/status"
        with urllib.request.urlopen(url, b"{}", timeout=5) as answer:
            found: dict[str, Any] = json.load(answer)
            return found


class ZooKeeper(Servers):
    """One server unless a test needs more: three Java machines are many."""

    scheme, jumps = "zookeeper", False  # Java does not get far with libfaketime: as with etcd

    def __init__(self, folder: Path, count: int = 1) -> None:
        super().__init__(folder, count)

    def words(self, index: int) -> list[str]:
        data, n = self.folder / f"zookeeper{index}", self.count
        data.mkdir(exist_ok=True)
        (data / "myid").write_text(str(index + 1))
        settings = {
            "tickTime": 200, "minSessionTimeout": 400, "maxSessionTimeout": 60_000,
            "initLimit": 100, "syncLimit": 50, "4lw.commands.whitelist": "srvr",
            "dataDir": data, "clientPort": self.ports[index],
            "clientPortAddress": "127.0.0.1", "admin.enableServer": "false",
        }  # fmt: skip
        if n > 1:
            for at in range(n):
                peer, vote = self.ports[n + at], self.ports[2 * n + at]
                settings[f"server.{at + 1}"] = f"127.0.0.1:{peer}:{vote}"
        file = self.folder / f"zoo{index}.cfg"
        file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        brief = "-Dznode.container.checkIntervalMs=500"
        return ["java", "-Xmx128m", brief, "-cp", str(JAR), main, str(file)]

    def wait_until_served(self) -> None:
        """A server accepts connections before it serves, and may never answer those."""
        deadline_s = time.monotonic() + 120
        for port in self.ports[: self.count]:
            while True:
                with (
                    contextlib.suppress(OSError),
                    socket.create_connection(("127.0.0.1", port), timeout=2) as asking,
                ):
                    asking.sendall(b"srvr")
                    if b"Mode: " in b"".join(iter(lambda: asking.recv(4096), b"")):
                        break
                assert time.monotonic() < deadline_s, (self.folder / "log0").read_text()[-2000:]
                time.sleep(0.2)

    def leader(self) -> int:
        """Return which of them leads, once one does."""
        while True:
            for index, port in enumerate(self.ports[: self.count]):
                with socket.create_connection(("127.0.0.1", port), timeout=5) as asking:
                    asking.sendall(b"srvr")
                    if b"Mode: leader" in b"".join(iter(lambda: asking.recv(4096), b"")):
                        return index
            time.sleep(0.1)


JAR = Path("/usr/share/java/zookeeper.jar")

KINDS: dict[str, tuple[Callable[[Path], Servers], str]] = {
    "comitia": (Comitia, "python3"),
    "redis": (Redis, "redis-server"),
    "etcd": (Etcd, "etcd"),
    "etcd-door": (EtcdDoor, "python3"),
    "zookeeper": (ZooKeeper, "java"),
    "zookeeper-door": (ZooKeeperDoor, "python3"),
}
"""How they are made, and the program they need."""


class Relay:
    """Ports through which one client reaches its servers, until it is cut off."""

    def __init__(self, where: list[int]) -> None:
        self._through = threading.Event()
        self._through.set()
        self._closed = False
        self._sockets: list[socket.socket] = []
        self.ports = [self._listen(port) for port in where]

    def _listen(self, port: int) -> int:
        server = socket.create_server(("127.0.0.1", 0))
        self._sockets.append(server)
        threading.Thread(target=self._accept, args=(server, port), daemon=True).start()
        return int(server.getsockname()[1])

    def _accept(self, server: socket.socket, port: int) -> None:
        while not self._closed:
            try:
                near = server.accept()[0]
                far = socket.create_connection(("127.0.0.1", port))
            except OSError:
                continue
            self._sockets += [near, far]
            for pair in ((near, far), (far, near)):
                threading.Thread(target=self._pump, args=pair, daemon=True).start()

    def _pump(self, source: socket.socket, sink: socket.socket) -> None:
        try:
            while data := source.recv(1 << 16):
                self._through.wait()
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)
        except OSError:
            source.close()

    def cut(self) -> None:
        """From now on nothing arrives, and nobody is told."""
        self._through.clear()

    def close(self) -> None:
        self._closed = True
        self._through.set()
        for each in self._sockets:
            each.close()
