"""The etcd listener.  It imports the rest of the front end only when the first client connects."""

from __future__ import annotations

import socket
from collections.abc import Iterable
from typing import TYPE_CHECKING

from comitia.frontends.etcd import monitoring
from comitia.frontends.etcd.compactor import Compactor
from comitia.frontends.etcd.quota import QuotaEnforcer
from comitia.machines.etcd.machine import Etcd
from comitia.service.listener import Listener
from comitia.service.machine_backend import MachineBackend
from comitia.system.operator_statistics import Excerpt, Summary

if TYPE_CHECKING:
    from prometheus_client.core import Metric

    from comitia.frontends.etcd.connection import EtcdConnection
    from comitia.frontends.etcd.dispatch import Dispatcher

ALPN_PROTOCOLS = ["h2", "http/1.1"]
"""The protocols offered in TLS.  HTTP/2 comes first because a proxy offers both, and only HTTP/2
carries gRPC.
"""


class EtcdListener(Listener["EtcdConnection"]):
    """Accepts the etcd clients of one member; also compacts history and enforces the quota."""

    refuses_requests = True

    def __init__(self, backend: MachineBackend, machine: Etcd) -> None:
        super().__init__(backend.intake)
        self.backend, self.machine = backend, machine
        self._dispatcher: Dispatcher | None = None
        self._compactor = Compactor(backend, machine)
        backend.quota.alarmed = lambda: machine.out_of_space
        self.quota_enforcer = QuotaEnforcer(backend, machine)
        backend.when_full = self.quota_enforcer.write

    def start_maintenance(self) -> None:
        self._compactor.start()

    async def serve(self, listen: socket.socket) -> None:
        self.tls = self.cluster.tls_context(ALPN_PROTOCOLS) or self.tls
        await self.start(listen)

    def connection(self) -> EtcdConnection:
        from comitia.frontends.etcd.dispatch import Dispatcher

        if self._dispatcher is None:
            self._dispatcher = Dispatcher(
                self, self.backend, self.machine, self.quota_enforcer.reclaim
            )
        return self._dispatcher.connection()

    @property
    def _watch_count(self) -> int:
        return self._dispatcher.watches.count if self._dispatcher else 0

    def unready(self) -> str | None:
        return super().unready() or self.backend.unready()

    def summary(self) -> Summary:
        summary, counted = super().summary(), {"requests": 0, "errors": 0, "failures": 0}
        if self._dispatcher:
            counted = self._dispatcher.stats.totals()
        summary.totals = counted | {"rejected_clients": self.rejected}
        monitoring.add_to_summary(summary, self.machine, self._watch_count)
        self.backend.report(summary, bool(self.port))
        return summary

    def metrics(self) -> Iterable[Metric]:
        if not self.port:
            return
        store = self.machine.store
        yield from monitoring.metrics(self.cluster, self.backend, store, self._watch_count)
        if self._dispatcher:
            calls = (call for client in self.connections.values() for call in client.long_calls)
            yield from self._dispatcher.stats.metrics(
                call.method for call in calls if not call.finished
            )

    def excerpt(self, prefix: bytes) -> Excerpt:
        return monitoring.excerpt(self.machine, prefix, self.backend.guard.protected)

    async def close(self) -> None:
        self._compactor.stop()
        await super().close()
        self.quota_enforcer.stop()
        if self._dispatcher is not None:
            await self._dispatcher.close()
