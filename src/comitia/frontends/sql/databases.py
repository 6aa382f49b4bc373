"""What all streams of a member share: the access to the databases, and their writers."""

from __future__ import annotations

from collections.abc import Sequence

from comitia.engine.sql.machine import Sql
from comitia.frontends.sql.database_access import DatabaseAccess
from comitia.frontends.sql.writing.notes import decode_forward
from comitia.frontends.sql.writing.writer import Writer
from comitia.service.machine_backend import MachineBackend


class Databases(DatabaseAccess):
    """Keeps a writer for each database, and passes it the events that concern it."""

    def __init__(self, backend: MachineBackend, machine: Sql) -> None:
        super().__init__(backend, machine)
        self.writers: dict[str, Writer] = {}
        machine.locks.on_change, machine.on_entry = self._lock_changed, self._receive_notes

    def writer(self, database: str) -> Writer:
        """Return this member's queue for the write lock of `database`."""
        if database not in self.writers:
            self.writers[database] = Writer(self, database)
        return self.writers[database]

    def _lock_changed(self, database: str) -> None:
        if database in self.writers:
            self.writers[database].changed()

    def _receive_notes(self, database: str, notes: Sequence[bytes]) -> None:
        if database in self.writers:
            self.writers[database].receive_notes(notes)

    def receive_writes(self, encoded: bytes) -> None:
        """Handle the `Forward` of another member."""
        message = decode_forward(encoded)
        if message.database in self.writers:
            self.writers[message.database].receive_writes(message)
