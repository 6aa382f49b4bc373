"""Decides what a client's statement may do.  SQLite asks while it prepares the statement, also for
the triggers and views that it uses.

No statement may reach other files, end the session's transaction, or change how SQLite uses the
file.  Virtual tables such as FTS5 prepare statements of their own, so no rule may refuse what they
do: plain reads and writes, and PRAGMAs without an argument.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final

import apsw

from comitia.engine.sql.errors import failure
from comitia.wire.hrana import HranaError


class Mode(IntEnum):
    """Whose statement SQLite is preparing.

    Each value is also a set of harmless flags for `sqlite3_prepare_v3`.  They are part of the key
    in apsw's cache, so a statement that was allowed in one mode is never reused in another.
    """

    INTERNAL = 0
    READ = 1
    WRITE = 2


_INSPECTING_PRAGMAS: Final = frozenset({
    "foreign_key_check", "foreign_key_list", "index_info", "index_list", "index_xinfo",
    "integrity_check", "quick_check", "table_info", "table_list", "table_xinfo",
})  # fmt: skip
_ACTING_PRAGMAS: Final = frozenset({"incremental_vacuum", "optimize", "wal_checkpoint"})
_STORED_PRAGMAS: Final = frozenset({"application_id", "user_version"})
_FORBIDDEN_FUNCTIONS: Final = frozenset({"load_extension", "fts3_tokenizer"})
_CONTROLS: Final = frozenset({apsw.SQLITE_TRANSACTION, apsw.SQLITE_SAVEPOINT})


class Authorizer:
    """The authorizer of one connection."""

    def __init__(self) -> None:
        self.mode = Mode.INTERNAL
        self.refusal: HranaError | None = None
        """Why the last statement was refused; SQLite itself says only "not authorized"."""
        self.allows_changes = False
        """Whether triggers may call `changes()`.  The first statement that needs this is refused,
        so that the connection can prepare for it: see `counters.py`.
        """

    def __call__(
        self,
        action: int,
        first: str | None,
        second: str | None,
        schema: str | None,
        trigger: str | None,
    ) -> int:
        if self.mode is Mode.INTERNAL:
            return apsw.SQLITE_OK
        name = (first or "").lower()
        counts = action == apsw.SQLITE_FUNCTION and second == "changes" and self.mode is Mode.WRITE
        if counts and trigger and not self.allows_changes:
            self.allows_changes = True
        elif reason := self._objection(action, name, second):
            self.refusal = failure("SQLITE_AUTH", f"not authorized: {reason}")
        else:
            return apsw.SQLITE_OK
        return apsw.SQLITE_DENY

    def _objection(self, action: int, name: str, detail: str | None) -> str:
        writes = self.mode is Mode.WRITE
        if action == apsw.SQLITE_READ:
            if name == "pragma_optimize":  # it would write within a read
                return f"{name} is not available"
        elif action == apsw.SQLITE_FUNCTION:
            function = (detail or "").lower()
            if function in _FORBIDDEN_FUNCTIONS:
                return f"{function}() is not available"
            if function == "optimize" and not writes:  # that of FTS3 and FTS4 writes
                return "optimize() writes; use INSERT INTO t (t) VALUES ('optimize')"
        elif action == apsw.SQLITE_PRAGMA:
            inspects = name in _INSPECTING_PRAGMAS or detail is None
            if name in _ACTING_PRAGMAS or not (inspects or (writes and name in _STORED_PRAGMAS)):
                return f"PRAGMA {name} is not available here"
        elif action in _CONTROLS:
            return "this statement cannot begin or end a transaction"
        elif action in (apsw.SQLITE_ATTACH, apsw.SQLITE_DETACH):
            return "ATTACH is not available; open a connection to the other database"
        return ""
