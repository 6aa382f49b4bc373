"""The endpoints of Mango.  An index is only its design document, because `_find` always scans."""

from __future__ import annotations

from hashlib import sha1
from typing import Any, Literal

import msgspec

from comitia.engine.couchdb import messages as m
from comitia.frontends.couchdb.call import UNLIMITED, Call, reply
from comitia.frontends.couchdb.writes import write_one
from comitia.service.http import HttpResponse
from comitia.wire.couchdb.documents import DESIGN
from comitia.wire.couchdb.errors import bad_request, not_found, not_implemented
from comitia.wire.couchdb.json_text import to_json
from comitia.wire.couchdb.selectors import field_value


class Definition(msgspec.Struct, omit_defaults=True):
    """What an index would hold."""

    fields: list[str | dict[str, Literal["asc", "desc"]]]
    partial_filter_selector: dict[str, Any] = {}


class NewIndex(msgspec.Struct):
    """The body of a request that creates an index."""

    index: Definition
    ddoc: str = ""
    name: str = ""
    type: str = "json"


async def find(call: Call) -> HttpResponse:
    """Return the documents that a selector accepts."""
    query = await call.json(dict)
    if isinstance(query.get("selector"), dict) and (use := query.get("use_index")):
        query["selector"] = await _within_index(call, query["selector"], use)
    return await call.hub.respond(m.Find(call.db, to_json(query)), call.request)


async def _within_index(call: Call, selector: dict[str, Any], use: Any) -> dict[str, Any]:
    """Add the condition of the partial index that a query names, which changes its result."""
    ddoc, *name = use if isinstance(use, list) else [use]
    views = (await _design(call, str(ddoc))).get("views")
    for each in name or (list(views)[:1] if isinstance(views, dict) else ()):
        condition = field_value(views, [str(each), "map", "partial_filter_selector"])
        if isinstance(condition, dict) and condition:
            return {"$and": [selector, condition]}
    return selector


async def _design(call: Call, name: str) -> dict[str, Any]:
    id = DESIGN + name.removeprefix(DESIGN)
    return await call.hub.document(m.GetDocument(call.db, id)) or {"_id": id, "language": "query"}


async def create_index(call: Call) -> HttpResponse:
    """Store the definition of an index."""
    new: NewIndex = await call.json(NewIndex)
    if new.type != "json":
        raise not_implemented("there is no full-text search")
    fields: dict[str, Any] = {}
    for each in new.index.fields:
        fields |= {each: "asc"} if isinstance(each, str) else each
    definition = msgspec.to_builtins(new.index)
    digest = sha1(to_json(definition), usedforsecurity=False).hexdigest()
    design, name = await _design(call, new.ddoc or digest), new.name or digest
    views = design.setdefault("views", {})
    if design.get("language") != "query" or not isinstance(views, dict):
        raise bad_request(f"{design['_id']} is no design document for indexes")
    mapped = {"fields": fields, "partial_filter_selector": new.index.partial_filter_selector}
    view = {"map": mapped, "reduce": "_count", "options": {"def": definition}}
    if not (exists := views.get(name) == view):
        views[name] = view
        await write_one(call, design)
    return reply({"result": "exists" if exists else "created", "id": design["_id"], "name": name})


async def list_indexes(call: Call) -> HttpResponse:
    """List the definitions of indexes."""
    primary = {"ddoc": None, "name": "_all_docs", "type": "special"}
    indexes: list[dict[str, Any]] = [primary | {"def": {"fields": [{"_id": "asc"}]}}]
    read = m.AllDocs(call.db, "_design/", m.IdRange(), None, 0, UNLIMITED, m.Options(), False)
    for row in (await call.hub.document(read) or {})["rows"]:
        views = row["doc"].get("views") if row["doc"].get("language") == "query" else None
        for name, view in views.items() if isinstance(views, dict) else ():
            if isinstance(fields := field_value(view, ["map", "fields"]), dict):
                definition: dict[str, Any] = {"fields": [dict([each]) for each in fields.items()]}
                if condition := view["map"].get("partial_filter_selector"):
                    definition["partial_filter_selector"] = condition
                indexes.append({"ddoc": row["id"], "name": name, "type": "json", "def": definition})
    return reply({"total_rows": len(indexes), "indexes": indexes})


async def delete_index(call: Call) -> HttpResponse:
    """Remove the definition at `_index/DDOC/json/NAME`."""
    if len(call.path) < 5:
        raise not_found()
    design = await _design(call, call.path[-3])
    views = design.get("views")
    if not isinstance(views, dict) or views.pop(call.path[-1], None) is None:
        raise not_found("Index not found")
    await write_one(call, design | {"_deleted": not views})
    return reply({"ok": True})
