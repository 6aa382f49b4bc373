"""Copies a whole database: as SQL text, into a local file, or into the cluster."""

from __future__ import annotations

import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO

from comitia.clients.sql.client import SqlClient
from comitia.sqlite.cursor import Cursor
from comitia.sqlite.session import Session
from comitia.sqlite.values import Parameters
from comitia.wire.hrana import INTERNAL_PREFIX

if TYPE_CHECKING:
    from comitia.sqlite.connection import Connection

USER_SCHEMA = f"(SELECT * FROM sqlite_master WHERE tbl_name NOT GLOB '{INTERNAL_PREFIX}*')"
"""A subquery that stands for `sqlite_master` without the service's own tables."""


class _DumpSource:
    """Stands in for a connection and its cursor, and shows a dump only the user's objects."""

    def __init__(self, connection: Connection, pattern: str | None) -> None:
        self._connection, self._pattern = connection, pattern

    def cursor(self) -> _DumpSource:
        return self

    def execute(self, sql: str, parameters: Parameters = ()) -> Cursor:
        if 'FROM "sqlite_master"' in sql and self._pattern is None:
            sql = sql.replace('"sqlite_master"', USER_SCHEMA)
        elif 'FROM "sqlite_master"' in sql:
            sql = sql.replace('"sqlite_master"', f"(SELECT * FROM {USER_SCHEMA} WHERE name LIKE ?)")
            parameters = (self._pattern,)
        return Cursor(self._connection).execute(sql, parameters)


def dump(connection: Connection, pattern: str | None) -> Iterator[str]:
    """Yield the statements of `iterdump`, exactly as this Python's `sqlite3` writes them."""
    yield from import_module("sqlite3.dump")._iterdump(_DumpSource(connection, pattern))


@contextmanager
def downloaded(session: Session) -> Iterator[Path]:
    """Yield the path of a temporary copy of the database."""
    with tempfile.TemporaryDirectory(prefix="comitia") as directory:
        path = Path(directory, "copy.sqlite")
        # The connection's own stream may be in a transaction, from which nothing is exported.
        with session, closing(SqlClient(session.client.target)) as client, path.open("wb") as file:
            client.download(file, lambda done, size: None)
        yield path


def copy_file(path: Path, target: sqlite3.Connection, **options: Any) -> None:
    """Copy the SQLite file at `path` into `target`, with the options of `Connection.backup`."""
    with closing(sqlite3.connect(path)) as source:
        source.backup(target, **options)


def upload(session: Session, file: BinaryIO) -> None:
    """Replace the database of `session` by the SQLite file `file`."""
    with session:
        if session.client.in_transaction:
            raise sqlite3.OperationalError("target is in transaction")
        session.client.upload(file, True, lambda done, size: None)
