"""Lists the documents of a database: in the order of their changes, or of their ids."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from comitia.engine.couchdb import messages as m
from comitia.engine.couchdb.rendering import render_leaf, render_local
from comitia.engine.couchdb.sandbox import Task
from comitia.engine.couchdb.snapshot_reader import SnapshotReader
from comitia.engine.couchdb.tables import LAST_CHARACTER, PAGE_ROWS, Entry, Tables
from comitia.engine.messages import WINDOW_BYTES
from comitia.wire.couchdb.documents import LOCAL, Revision
from comitia.wire.couchdb.errors import not_found
from comitia.wire.couchdb.json_text import to_json
from comitia.wire.couchdb.selectors import field_value


def changes(reader: SnapshotReader, read: m.GetChanges) -> m.ChangesPage:
    """Return the next page of a feed.  Raises CouchError."""
    with reader.tables(read.db) as tables:
        seq = tables.seq + read.descending if read.since is None else read.since
        entries = tables.changes(seq, read.descending, min(read.limit, PAGE_ROWS))
        ended = len(entries) < min(read.limit, PAGE_ROWS)
        accepts = _filter(reader, tables, read.filter)
        ids = None if read.filter.ids is None else set(read.filter.ids)
        rows, size = [], 0
        for entry in entries:
            if size > WINDOW_BYTES:
                ended = False
                break
            seq = entry.seq  # also if the filter drops the change
            if not (entry.id.startswith(read.filter.prefix) and (ids is None or entry.id in ids)):
                continue
            leaves = list(tables.leaves(entry.doc)) if read.all_leaves else [entry.winner]
            if accepts is not None:
                leaves = [
                    leaf for leaf in leaves if accepts([render_leaf(tables, entry, leaf=leaf)])[0]
                ]
            if leaves:
                rows.append(_change(tables, entry, leaves, read.include_docs))
                size += len(rows[-1])
        pending = 0 if ended else None
        if not ended and len(rows) == read.limit:
            count = f"SELECT count(*) FROM docs WHERE db = ? AND seq {'><'[read.descending]} ?"
            pending = tables.sql(count, (read.db, seq)).get
        return m.ChangesPage(rows, min(seq, tables.seq), pending)


def _filter(reader: SnapshotReader, tables: Tables, filter: m.Filter) -> Any:
    """Return a function that tells which of some documents pass, or None if all do."""
    if filter.selector:
        return reader.sandboxes.selector(filter.selector)
    if not filter.design:
        return None
    entry = tables.entry(filter.design)
    if entry is None or entry.deleted:
        raise not_found("deleted" if entry else "missing")
    design, path = render_leaf(tables, entry), ["filters", filter.function]
    if not isinstance(field_value(msgspec.json.decode(design), path), str):
        raise not_found(f"missing json key: {filter.function}")

    def accepts(texts: list[bytes]) -> list[Any]:
        calls = [b"[%b,%b]" % (text, filter.request) for text in texts]
        return reader.sandboxes.run(Task("filter", design, calls, tables.db, path))

    return accepts


def _change(
    tables: Tables, entry: Entry, leaves: list[Revision], include_docs: m.Options | None
) -> bytes:
    revs = [{"rev": str(leaf)} for leaf in leaves]
    row: dict[str, Any] = {"seq": tables.sequence(entry.seq), "id": entry.id, "changes": revs}
    if entry.deleted:
        row["deleted"] = True
    if include_docs is not None:
        row["doc"] = msgspec.Raw(render_leaf(tables, entry, include_docs))
    return to_json(row)


def all_docs(reader: SnapshotReader, read: m.AllDocs) -> Iterator[bytes]:
    """Yield the body of the response to `_all_docs`.  Raises CouchError."""
    ids, local = read.range, read.prefix == LOCAL
    first, last = read.prefix, read.prefix + LAST_CHARACTER if read.prefix else None
    head: dict[str, Any] = {"total_rows": None, "offset": None}
    with reader.tables(read.db) as tables:
        if not local:
            head["total_rows"] = _count(tables, first, last) if first else tables.living
        if not local and read.keys is None:
            before = 0
            if ids.descending and ids.high is not None:
                before = _count(tables, ids.high + "\0", last)
            elif not ids.descending and ids.low:
                before = _count(tables, first, ids.low)
            head["offset"] = min(before + read.skip, head["total_rows"])
        if read.update_seq:
            head["update_seq"] = tables.sequence(tables.seq)
    yield to_json(head)[:-1] + b',"rows":['
    if read.keys is None:
        high = min((each for each in (ids.high, last) if each is not None), default=None)
        ids = msgspec.structs.replace(ids, low=max(ids.low, first), high=high)
        yield from _rows_in_range(reader, read, ids)
    else:
        keys = (read.keys[::-1] if ids.descending else read.keys)[read.skip :][: read.limit]
        yield from reader.rendered(
            read.db, keys, lambda tables, key: _row_of_key(tables, key, read)
        )
    yield b"]}"


def _count(tables: Tables, low: str, end: str | None) -> int:
    query = "SELECT count(*) FROM docs WHERE db = ? AND id >= ? AND id < ? AND NOT deleted"
    return int(tables.sql(query, (tables.db, low, b"" if end is None else end)).get)


def _rows_in_range(reader: SnapshotReader, read: m.AllDocs, ids: m.IdRange) -> Iterator[bytes]:
    after, skip, left, separator = None, read.skip, read.limit, b""
    while left:
        rows, size = [], 0
        with reader.tables(read.db) as tables:
            entries = tables.scan(ids, min(skip + left, PAGE_ROWS), after, read.prefix == LOCAL)
            for entry in entries:
                after = entry.id
                if skip:
                    skip -= 1
                    continue
                rows.append(_row(tables, entry, read))
                if (size := size + len(rows[-1])) > WINDOW_BYTES:
                    break
        if not entries:
            return
        if rows:
            yield separator + b",".join(rows)
            separator, left = b",", left - len(rows)


def _row_of_key(tables: Tables, key: bytes, read: m.AllDocs) -> bytes:
    id, entry = msgspec.json.decode(key), None
    if isinstance(id, str) and read.prefix == LOCAL:
        entry = next(iter(tables.scan(m.IdRange(id, id), 1, None, local=True)), None)
    elif isinstance(id, str) and id.startswith(read.prefix):
        entry = tables.entry(id)
    return _row(tables, entry, read) if entry else b'{"key":%b,"error":"not_found"}' % key


def _row(tables: Tables, entry: Entry, read: m.AllDocs) -> bytes:
    value: dict[str, Any] = {"rev": str(entry.winner)}
    row: dict[str, Any] = {"id": entry.id, "key": entry.id, "value": value}
    if entry.deleted:
        value["deleted"] = True
    if read.include_docs is not None:
        if read.prefix == LOCAL:
            text = render_local(tables, entry.id)
        else:
            text = b"null" if entry.deleted else render_leaf(tables, entry, read.include_docs)
        row["doc"] = msgspec.Raw(text)
    return to_json(row)
