"""Turns the next changes of a database into rows of an index."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, NamedTuple
from zlib import crc32

import msgspec

from comitia.engine.couchdb.messages import Options
from comitia.engine.couchdb.read_budget import COPIES, parsed_bytes
from comitia.engine.couchdb.rendering import render_leaf
from comitia.engine.couchdb.sandbox import Sandboxes
from comitia.engine.couchdb.snapshot_reader import SnapshotReader
from comitia.engine.couchdb.tables import Entry, Tables
from comitia.engine.couchdb.views.definition import Definition
from comitia.engine.couchdb.views.positions import position, raw_sort_key
from comitia.engine.couchdb.views.store import Batch, Index, Omission
from comitia.wire.couchdb.documents import DESIGN
from comitia.wire.couchdb.errors import CouchError
from comitia.wire.couchdb.json_text import join_objects, to_json

BATCH_BYTES: Final = 2 << 20
"""A batch ends once its documents, or its rows, have this size."""
BATCH_ROWS: Final = 20_000
MAX_DOCUMENT_ROWS: Final = 0xFF0000
"""A position has three bytes for the number of a row, and precedes `LAST`."""
UNCOUNTED_BYTES: Final = 10_000
"""A document that emits at most this much reserves no memory for parsing its rows."""

_WINNERS: Final = """
SELECT id, docs.doc, seq, docs.gen, docs.hash, docs.deleted, body, attachments NOTNULL OR (
    SELECT count(*) > 1 FROM revs INDEXED BY bodies
    WHERE db = ?1 AND doc = docs.doc AND body NOTNULL AND leaf = 1)
FROM docs CROSS JOIN revs USING (db, doc, gen, hash)
WHERE docs.db = ?1"""
"""Each document with its winner's body, and whether it has attachments or other leaves."""

_decode_emitted = msgspec.json.Decoder(list[list[tuple[msgspec.Raw, msgspec.Raw]] | str]).decode


class Change(NamedTuple):
    """A changed document."""

    id: str
    doc: int
    seq: int
    text: bytes | None
    """The JSON that the maps see, unless they skip the document."""

    @property
    def checksum(self) -> int:
        """The checksum of all that the document's rows depend on."""
        return crc32(self.text or b"")


class Failure(NamedTuple):
    """A change that the maps cannot process."""

    seq: int
    error: CouchError


def read_changes(tables: Tables, definition: Definition, since: int, limit: int) -> list[Change]:
    """Return some changes that follow `since`.  Raises CouchError."""
    query = f"{_WINNERS} AND seq > ?2 ORDER BY seq LIMIT ?3"
    return _as_changes(tables, definition, tables.sql(query, (tables.db, since, limit)))


def read_moved(
    tables: Tables, definition: Definition, seq: int, after_id: str, limit: int
) -> list[Change]:
    """Return the next documents, by id, that existed at `seq` and have changed since then."""
    query = f"""{_WINNERS} AND id IN (
        SELECT id FROM docs INDEXED BY changes
        WHERE db = ?1 AND seq > ?2 AND doc <= ?2 AND id > ?3 ORDER BY id LIMIT ?4) ORDER BY id"""
    return _as_changes(tables, definition, tables.sql(query, (tables.db, seq, after_id, limit)))


def read_by_id(tables: Tables, definition: Definition, after_id: str, limit: int) -> list[Change]:
    """Return the next documents by id, including the deleted ones."""
    query = f"{_WINNERS} AND id > ?2 ORDER BY id LIMIT ?3"
    return _as_changes(tables, definition, tables.sql(query, (tables.db, after_id, limit)))


def _as_changes(tables: Tables, definition: Definition, rows: Iterable[Any]) -> list[Change]:
    options = Options(conflicts=True, deleted_conflicts=True, local_seq=definition.local_seq)
    changes, size = [], 0
    for row in rows:
        id, doc, seq, generation, hash, deleted, body, has_special_fields = row
        if deleted or (id.startswith(DESIGN) and not definition.include_design):
            text = None
        elif has_special_fields or definition.local_seq:
            text = render_leaf(tables, Entry(id, doc, seq, generation, hash, False), options)
        else:
            text = join_objects(to_json({"_id": id, "_rev": f"{generation}-{hash}"}), body)
        changes.append(Change(id, doc, seq, text))
        if (size := size + len(text or body)) > BATCH_BYTES:
            break
    tables.reserve(COPIES * size)
    return changes


class BatchBuilder:
    """Collects the rows of some changes in `batch`."""

    def __init__(self, reader: SnapshotReader, definition: Definition, index: Index) -> None:
        self._reader, self._definition, self._index = reader, definition, index
        self._views = [
            (index.view_number(ordinal), definition.collation(name))
            for ordinal, name in enumerate(definition.names)
        ]
        self.batch = Batch(index.seq)
        self.added: list[Change] = []

    def map(self, sandboxes: Sandboxes, changes: list[Change]) -> Failure | None:
        """Add `changes` until the batch is full, the maps stop, or one fails.  Raises CouchError.

        A document that exceeds a limit is never skipped, since another member may index it.
        """
        batch, definition = self.batch, self._definition
        texts = [change.text for change in changes if change.text is not None]
        results = iter(definition.map(sandboxes, texts))
        for change in changes:
            if change.text is not None:
                if (emitted := next(results, None)) is None:
                    break
                if error := self._try_to_add(change, emitted):
                    return self._failure(change, error)
            if change.doc <= self._index.seq:
                batch.replaced.append(change.doc)
            batch.checksums[change.doc] = change.checksum
            self.added.append(change)
            if batch.size > BATCH_BYTES or len(batch.rows) > BATCH_ROWS:
                break
        return None

    def _failure(self, change: Change, error: CouchError) -> Failure:
        reason = f"{self._definition.id} cannot index the document {change.id}: {error.reason}"
        return Failure(change.seq, CouchError(error.status, error.error, reason))

    def _try_to_add(self, change: Change, emitted: bytes | CouchError) -> CouchError | None:
        if isinstance(emitted, CouchError):
            return emitted
        try:
            self._add(change, emitted)
        except RecursionError:
            return CouchError(500, "too_large", "a key or a value is nested too deeply")
        except msgspec.MsgspecError as error:  # a function has replaced `toJSON`, for example
            return CouchError(500, "invalid_value", f"it emits no keys and values: {error}")
        except CouchError as error:
            if error.status == 503:
                raise
            return error
        return None

    def _add(self, change: Change, emitted: bytes) -> None:
        """Add all rows of a document, or none."""
        if len(emitted) > UNCOUNTED_BYTES:
            self._reader.reserve(parsed_bytes(emitted))
        pairs_by_view = _decode_emitted(emitted)
        if sum(map(len, pairs_by_view)) > MAX_DOCUMENT_ROWS:
            raise CouchError(500, "too_large", f"it emits more than {MAX_DOCUMENT_ROWS:,} rows")
        rows, omissions, size = [], [], 0
        for (view, sort_key), pairs in zip(self._views, pairs_by_view, strict=True):
            if isinstance(pairs, str):
                omissions.append(Omission(view, change.doc, change.id, pairs))
                continue
            keyed = [(sort_key(msgspec.json.decode(key)), key, value) for key, value in pairs]
            if len(keyed) > 1 and len({row[0] for row in keyed}) < len(keyed):
                # CouchDB orders the values that one document emits under one key.
                keyed.sort(key=lambda row: raw_sort_key(msgspec.json.decode(row[2])))
            for number, (collated, key, value) in enumerate(keyed):
                at = position(collated, change.id, number)
                rows.append((view, at, change.doc, change.id, bytes(key), bytes(value)))
                if (size := size + len(at) + len(key) + len(value)) > BATCH_BYTES:
                    self._reader.reserve(COPIES * size)
        self.batch.rows += rows
        self.batch.omissions += omissions
        self.batch.size += size
