"""Whole databases: pieces from the log, import, export, and the digest of all rows."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from hashlib import blake2b
from pathlib import Path
from typing import BinaryIO, Final

import apsw

from comitia.engine.database import CREATE_TABLE, TABLE, Database
from comitia.engine.messages import EngineCommand, Position
from comitia.engine.sql.connection import LARGEST_ROWID
from comitia.engine.sql.errors import failure
from comitia.engine.sql.messages import Piece, encode
from comitia.engine.sql.tables import Table, all_rows, stored_tables
from comitia.wire.hrana import INTERNAL_PREFIX, HranaError
from comitia.wire.sql_text import quote

_SCRATCH: Final = "-scratch"
"""A scratch file is named after its database, with this suffix and a distinguishing one."""
_OURS: Final = f"GLOB '{INTERNAL_PREFIX}*'"
_BAD_CONTENT: Final = (apsw.CorruptError, apsw.NotADBError)
_MOST_STUBS: Final = 1000
_MISSING: Final = re.compile(
    r"no such collation sequence: (?P<collation>.+)|unknown function: (?P<function>.{1,60})\(\)"
)


def store_piece(db: apsw.Connection, piece: Piece) -> None:
    """Store `piece` as a row, so that it is as durable as the position in the log."""
    if piece.index == 0:
        discard_pieces(db)
        db.execute("CREATE TABLE _comitia_pieces (id INTEGER PRIMARY KEY, data BLOB)")
    db.execute("INSERT INTO _comitia_pieces VALUES (?, ?)", (piece.index, piece.data))


def stored_pieces(db: apsw.Connection) -> Iterator[bytes]:
    """Yield the stored pieces in order."""
    for (data,) in db.execute("SELECT data FROM _comitia_pieces ORDER BY id"):
        yield data


def discard_pieces(db: apsw.Connection) -> None:
    """Delete the stored pieces, if there are any."""
    db.execute("DROP TABLE IF EXISTS _comitia_pieces")


def remove_scratch_files(path: Path, kind: str = "") -> None:
    """Remove the scratch files of the database at `path` whose suffix begins with `kind`."""
    for each in path.parent.glob(f"{path.name}{_SCRATCH}{kind}*"):
        each.unlink()


@contextlib.contextmanager
def _scratch_file(database: Database, kind: str) -> Iterator[str]:
    try:
        yield f"{database.path}{_SCRATCH}-{kind}.db"
    finally:
        remove_scratch_files(database.path, f"-{kind}.db")


def _open_scratch(path: str) -> contextlib.closing[apsw.Connection]:
    return contextlib.closing(apsw.Connection(path))


def _drop_our_tables(db: apsw.Connection) -> None:
    names = all_rows(db, f"SELECT name FROM sqlite_schema WHERE type = 'table' AND name {_OURS}")
    for (name,) in names:
        db.execute(f"DROP TABLE {quote(name)}")


def import_pieces(database: Database, live: apsw.Connection, command: EngineCommand) -> None:
    """Replace the database by the file in the stored pieces, and commit `command`, in one step.

    Raises HranaError if the file is unusable, which every member finds alike.
    """
    with _scratch_file(database, "import") as path:
        with Path(path).open("wb") as file:
            file.writelines(stored_pieces(live))
        try:
            path = _prepare(path, live, command)
        except (apsw.Error, UnicodeError) as error:
            if Database.is_fatal(error) and not isinstance(error, _BAD_CONTENT):
                raise
            raise _unusable(str(error)) from None
        with _open_scratch(path) as source, live.backup("main", source, "main") as backup:
            backup.step()
        database.position = Position(command.number, command.checksum)


def _prepare(path: str, live: apsw.Connection, command: EngineCommand) -> str:
    """Check the file, and give it the page size of `live` and the position of `command`.

    Return its path, which may be a new one.
    """
    with _open_scratch(path) as source:
        _check(source)
        source.execute("PRAGMA journal_mode = MEMORY; PRAGMA synchronous = OFF").fetchall()
        if source.pragma("page_size") != (page_size := live.pragma("page_size")):
            source.pragma("page_size", page_size)  # a file in WAL mode cannot change its own
            try:
                source.execute("VACUUM INTO ?", (path := path + "-resized",))  # keeps rowids
            except apsw.SQLError as error:
                raise _unusable(f"its pages must have {page_size} bytes ({error})") from None
    with _open_scratch(path) as source:
        source.execute("PRAGMA journal_mode = MEMORY; PRAGMA synchronous = OFF").fetchall()
        with source:
            _drop_our_tables(source)
            source.execute(CREATE_TABLE)
            source.execute(f"INSERT INTO {TABLE} VALUES (?, ?)", (command.number, command.checksum))
    return path


def _check(source: apsw.Connection) -> None:
    """Refuse a file that would later stop the members, or make them differ."""
    source.pragma("ignore_check_constraints", True)
    if (encoding := source.pragma("encoding")) != "UTF-8":
        raise _unusable(f"its encoding is {encoding}, not UTF-8; dump it and load the dump")
    if (damage := _damage(source)) is not None:
        raise _unusable(f"it is damaged: {damage}")
    mentions = (
        f"SELECT name FROM sqlite_schema WHERE lower(sql) GLOB '*{INTERNAL_PREFIX}*' "
        "AND NOT (type = 'table' AND name IN ('_comitia', '_comitia_pieces'))"
    )
    if found := source.execute(mentions).fetchall():
        raise _unusable(f"{found[0][0]} uses a name that begins with {INTERNAL_PREFIX}")
    for table in stored_tables(source).values():
        last = "seq" if table.name == "sqlite_sequence" else table.rowid
        has_largest = f"SELECT 1 FROM {table.quoted} WHERE {last} = {LARGEST_ROWID}"
        if last and source.execute(has_largest).fetchall():
            raise _unusable(f"{table.name} has the rowid {LARGEST_ROWID}")


def _damage(source: apsw.Connection) -> str | None:
    """Return the first damage that SQLite finds.  Raises apsw.Error if it cannot look."""
    if (verdict := _verdict(source, "integrity_check(1)")) is not None:
        return None if verdict == "ok" else verdict
    # Some tables need the program's functions or collations.  The others get the full check.
    for name in stored_tables(source):
        if (verdict := _verdict(source, f"integrity_check({quote(name)})")) not in ("ok", None):
            return verdict
    # With stubs for those, SQLite can check all pages, though not the values on them.
    for _ in range(_MOST_STUBS):
        try:
            verdict = str(source.execute("PRAGMA quick_check(1)").get)
            return verdict if verdict.startswith(("***", "wrong #")) else None
        except apsw.SQLError as error:
            if (missing := _MISSING.fullmatch(str(error))) is None:
                raise
        if missing["collation"]:
            source.create_collation(missing["collation"], lambda first, second: 0)
        else:
            source.create_scalar_function(missing["function"], lambda *args: 0, deterministic=True)
    return f"it needs more than {_MOST_STUBS} functions and collations"


def _verdict(source: apsw.Connection, check: str) -> str | None:
    """Return the first line of the PRAGMA `check`, or None if that needs the program's code."""
    try:
        return str(source.execute(f"PRAGMA {check}").fetchall()[0][0])
    except apsw.SQLError as error:
        if _MISSING.fullmatch(str(error)) is None:
            raise
        return None


def _unusable(reason: str) -> HranaError:
    return failure("SQLITE_NOTADB", f"the file cannot be imported: {reason}")


def export(database: Database, live: apsw.Connection, session: int) -> BinaryIO:
    """Return an open file without a name that holds a copy of the database, without our tables."""
    with _scratch_file(database, f"export-{session}") as path:
        with _open_scratch(path) as copy:
            copy.pragma("synchronous", "off")
            with copy.backup("main", live, "main") as backup:
                backup.step()
        with _open_scratch(path) as copy:
            copy.execute("PRAGMA journal_mode = DELETE; PRAGMA synchronous = OFF").fetchall()
            _drop_our_tables(copy)
        return Path(path).open("rb")


def digest_rows(db: apsw.Connection) -> str:
    """Return a digest of the schema and the rows, which `db` must read from one snapshot.

    Pages are no use for this: they depend on how a member has grouped the commands.
    """
    digest = blake2b(digest_size=16)
    schema = f"SELECT type, name, sql FROM main.sqlite_schema WHERE NOT tbl_name {_OURS} ORDER BY 2"
    versions = db.pragma("user_version"), db.pragma("application_id")
    digest.update(encode((versions, db.execute(schema).fetchall())))
    for name, table in sorted(stored_tables(db).items()):
        if not name.startswith((INTERNAL_PREFIX, "sqlite_stat")):
            digest.update(encode(name))
            for row in db.execute(_contents_query(table)):
                digest.update(encode(row))
    return digest.hexdigest()


def _contents_query(table: Table) -> str:
    if table.name == "sqlite_sequence":  # its rowids mean nothing
        return "SELECT name, seq FROM main.sqlite_sequence ORDER BY name"
    # A text need not be valid UTF-8, and so is read as bytes.
    values = ", ".join(
        f"iif(typeof({each}) = 'text', 'text ' || hex({each}), {each})" for each in table.columns
    )
    return f"SELECT {values} FROM {table.quoted} NOT INDEXED"
