"""Clients that insert numbered rows, and remember which of them were acknowledged."""

from __future__ import annotations

import itertools
import threading
import time

from comitia.failover.local.servers import APPLICATION, DATABASE, LocalServers
from comitia.failover.servers.connection import Connection, ConnectionLost, ServerError
from comitia.system.addresses import Address

TABLE = f"{DATABASE}.written"
TIMEOUT_S, PAUSE_S = 20.0, 0.06
READ_ONLY = 1290


class Writers:
    """One client for each proxy.  Another one writes to each server directly, like an application
    that has missed a failover: whatever any server acknowledges must survive.
    """

    def __init__(self, servers: LocalServers, proxies: list[int], direct: bool = True) -> None:
        self._servers = servers
        self.acknowledged: list[int] = []
        self.times_s: list[float] = []
        """When each write through a proxy was acknowledged."""
        self.failed = 0
        self._numbers = itertools.count(time.time_ns() // 1000)
        self._stopped = threading.Event()
        self._connections: dict[Address, Connection] = {}
        places = [(Address("127.0.0.1", port), PAUSE_S, True) for port in proxies]
        if direct:
            places += [(address, 3 * PAUSE_S, False) for address in servers.addresses.values()]
        self._threads = [threading.Thread(target=self._write, args=each) for each in places]

    def start(self, primary: str) -> None:
        """Create the table on `primary`, and begin to write."""
        self._servers.sql(primary, f"CREATE TABLE IF NOT EXISTS {TABLE} (id BIGINT PRIMARY KEY)")
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """End all clients."""
        self._stopped.set()
        for connection in list(self._connections.values()):
            connection.abort()
        for thread in self._threads:
            if thread.is_alive():
                thread.join()

    def missing(self, server: str) -> list[int]:
        """Return the acknowledged writes that `server` lacks."""
        expected = set(self.acknowledged)
        rows = self._servers.sql(
            server,
            "SET group_concat_max_len = 1 << 30",
            f"SELECT GROUP_CONCAT(id) AS ids FROM {TABLE}",
        )
        return sorted(expected.difference(map(int, (rows[0]["ids"] or "0").split(","))))

    def longest_gap_s(self, since_s: float) -> float:
        """Return the longest time since `since_s` in which no write passed a proxy."""
        times = sorted([since_s, *(at for at in self.times_s if at > since_s), time.monotonic()])
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def _write(self, address: Address, pause_s: float, proxied: bool) -> None:
        while not self._stopped.wait(pause_s):
            self._connections[address] = Connection(address, APPLICATION, TIMEOUT_S)
            try:
                with self._connections[address] as db:
                    while not self._stopped.is_set():
                        self._insert(db, proxied)
                        self._stopped.wait(pause_s)
            except (ConnectionLost, ServerError):
                self.failed += proxied

    def _insert(self, db: Connection, proxied: bool) -> None:
        number = next(self._numbers)
        try:
            db.rows(f"INSERT INTO {TABLE} VALUES (%s)", number)
        except ServerError as error:
            if proxied or error.code != READ_ONLY:
                raise
        else:
            self.acknowledged.append(number)
            if proxied:
                self.times_s.append(time.monotonic())
