"""Records the rows that a write changes, as statements that every version of SQLite executes alike.

The recorder notes only the keys of the changed rows, and reads the rows when the write has ended.
The changeset deletes all of them and inserts those that still exist, with triggers and foreign keys
off.  SQLite's session extension would not do: it skips rows with NULL in their primary key, and
does not preserve the rowids of tables that have another primary key.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import apsw

from comitia.engine.sql import messages
from comitia.engine.sql.connection import Connection
from comitia.engine.sql.errors import failure
from comitia.engine.sql.messages import Statement
from comitia.engine.sql.tables import Table, all_rows, stored_tables
from comitia.wire import sql_text
from comitia.wire.hrana import HranaError, StmtResult

_SETTINGS: Final = messages.CHANGESET | messages.IGNORE_CHECK_CONSTRAINTS
_SEQUENCES: Final = "sqlite_sequence"


class ChangesetRecorder:
    """Records the writes of one trial run."""

    def __init__(self, connection: Connection) -> None:
        self._connection, self._db = connection, connection.db
        self._tables: dict[str, Table] | None = None
        self._changed: dict[str, dict[tuple[Any, ...], None]] = {}  # keys, by table

    def schema_may_have_changed(self) -> None:
        """Forget what is known about the tables."""
        self._tables = None

    def record(
        self, statement: Statement, execute: Callable[[], StmtResult]
    ) -> tuple[StmtResult, list[Statement]]:
        """Call `execute`.  Return its result, and statements with its effect on the main schema."""
        if self._tables is None:
            self._tables = stored_tables(self._db)
        if not statement.dml:
            return self._record_definition(statement, execute, self._tables)
        self._connection.flush_virtual_tables()
        sequences, self._changed = self._sequences(), {}
        self._db.preupdate_hook(self._row_changes)
        self._connection.records_changes = True
        try:
            result = execute()
            self._connection.flush_virtual_tables()
        finally:
            self._db.preupdate_hook(None)
            self._connection.records_changes = False
        changeset = []
        for name, keys in self._changed.items():
            changeset += self._replace_rows(self._tables[name], list(keys))
        return result, changeset + self._replace_sequences(sequences)

    def _row_changes(self, change: apsw.PreUpdate) -> None:
        if change.database_name != "main" or change.table_name == _SEQUENCES:
            return
        assert self._tables is not None
        table = self._tables[change.table_name]
        keys = self._changed.setdefault(table.name, {})
        if table.rowid:
            if change.op != "INSERT":
                keys[change.rowid,] = None
            if change.op != "DELETE":
                keys[change.rowid_new,] = None
            return
        try:
            rows = [row for row in (change.old, change.new) if row is not None]
        except apsw.RangeError:
            raise _unsupported(table, "it has virtual columns, but no rowid") from None
        if not table.key:
            raise _unsupported(table, "its columns hide the rowid")
        for row in rows:
            keys[tuple(row[at] for at in table.key)] = None

    def _replace_rows(self, table: Table, keys: list[tuple[Any, ...]]) -> list[Statement]:
        key = [table.rowid] if table.rowid else table.key.values()
        source = f"FROM {table.quoted} WHERE {' AND '.join(f'{each} = ?' for each in key)}"
        select = f"SELECT {', '.join(table.columns)} {source}"
        # Two keys may find one row, for example with COLLATE NOCASE.
        rows = {messages.encode(row): row for row in self._db.executemany(select, keys)}
        return [_many(f"DELETE {source}", keys), _insert(table, list(rows.values()))]

    def _sequences(self) -> dict[str, Any]:
        if self._tables is None or _SEQUENCES not in self._tables:
            return {}
        return dict(all_rows(self._db, f"SELECT name, seq FROM main.{_SEQUENCES}"))

    def _replace_sequences(self, before: dict[str, Any]) -> list[Statement]:
        """Return statements for the counters of AUTOINCREMENT, whose changes no hook reports."""
        after = self._sequences()
        names = [
            name
            for name in before | after
            if name in self._changed or before.get(name) != after.get(name)
        ]
        rows = [(name, after[name]) for name in names if name in after]
        changeset = [
            _many(f"DELETE FROM main.{_SEQUENCES} WHERE name = ?", [(name,) for name in names]),
            _many(f"INSERT INTO main.{_SEQUENCES} VALUES (?, ?)", rows),
        ]
        return changeset if names else []

    def _record_definition(
        self, statement: Statement, execute: Callable[[], StmtResult], before: dict[str, Table]
    ) -> tuple[StmtResult, list[Statement]]:
        """Record a statement such as CREATE, which travels as text if it changes the main file."""
        header = self._header()
        self._tables = None
        result = execute()
        if self._header() == header:
            return result, []
        words = sql_text.without_quoted(statement.sql).upper().split()
        if words[:2] != ["CREATE", "TABLE"]:
            return result, [statement]
        # CREATE TABLE AS SELECT computes rows, and may read temporary tables.
        changeset = []
        for name, table in stored_tables(self._db).items():
            if name not in before and name != _SEQUENCES:
                sql = self._db.execute("SELECT sql FROM sqlite_schema WHERE name = ?", (name,)).get
                rows = self._db.execute(f"SELECT {', '.join(table.columns)} FROM {table.quoted}")
                changeset += [Statement(sql), _insert(table, rows.fetchall())]
        return result, changeset

    def _header(self) -> list[Any]:
        fields = ("schema_version", "user_version", "application_id")
        return [self._db.pragma(each, schema="main") for each in fields]


def _insert(table: Table, rows: list[Any]) -> Statement:
    marks = ", ".join("?" * len(table.columns))
    return _many(f"INSERT INTO {table.quoted} ({', '.join(table.columns)}) VALUES ({marks})", rows)


def _many(sql: str, rows: list[Any]) -> Statement:
    return Statement(sql, rows, many=True, dml=True, settings=_SETTINGS)


def _unsupported(table: Table, reason: str) -> HranaError:
    return failure("SQLITE_ERROR", f"a changeset cannot hold the rows of {table.name}: {reason}")
