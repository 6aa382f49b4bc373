"""The CouchDB listener.  It imports the rest of the front end only when the first client comes."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from comitia.engine.couchdb.machine import NO_JAVASCRIPT, CouchDb
from comitia.frontends.couchdb.background_indexing import BackgroundIndexing
from comitia.service.engine_backend import report_resources
from comitia.service.listener import Listener
from comitia.service.machine_backend import MachineBackend
from comitia.system.operator_statistics import Summary

if TYPE_CHECKING:
    from comitia.frontends.couchdb.call import Service
    from comitia.frontends.couchdb.connection import CouchConnection


class CouchListener(Listener["CouchConnection"]):
    """Accepts the CouchDB clients of one member."""

    refuses_requests = True

    def __init__(self, backend: MachineBackend, machine: CouchDb) -> None:
        super().__init__(backend.intake)
        self.backend, self.machine = backend, machine
        self.requests = self.errors = 0
        self._service: Service | None = None
        self._indexing: BackgroundIndexing | None = None

    def start_maintenance(self) -> None:
        self._indexing = self._indexing or BackgroundIndexing(self.machine)

    def connection(self) -> CouchConnection:
        from comitia.frontends.couchdb.call import Service
        from comitia.frontends.couchdb.connection import CouchConnection

        self._service = self._service or Service(self.backend, self.machine)
        return CouchConnection(self, self._service)

    def welcome(self, connection: CouchConnection, transport: asyncio.Transport) -> None:
        super().welcome(connection, transport)
        self.note_stranger(connection.id, self.backend.guard.protected)

    def unready(self) -> str | None:
        return super().unready() or self.backend.unready() or self._lacks_javascript()

    def _lacks_javascript(self) -> str | None:
        """Return the alarm about JavaScript, unless no other member would serve clients better."""
        if (alarm := self.machine.alarms.get(NO_JAVASCRIPT)) is None:
            return None
        others = {*self.cluster.members}.intersection(self.cluster.connected)
        lacking = self.backend.service.host.peers.members_without("quickjs-ng")
        return alarm if others.difference(lacking) else None

    def summary(self) -> Summary:
        summary = super().summary()
        summary.totals |= {"requests": self.requests, "errors": self.errors}
        summary.local["feeds"] = len(self._service.watchers) if self._service else 0
        self.backend.report(summary, bool(self.port))
        report_resources(summary, self.backend, self.machine)
        summary.alarms |= self.machine.alarms
        return summary

    async def close(self) -> None:
        if self._indexing is not None:
            self._indexing.close()
        await super().close()
        if self._service is not None:
            self._service.close()
