"""Random operations get the same answers as from a real CouchDB, whose replicator also works."""

from __future__ import annotations

import json
import os
from base64 import b64encode
from collections.abc import Iterator
from random import Random
from typing import Any
from urllib.parse import quote

import pytest
from couch_cluster import Answer, Client, couch_cluster, real_couchdb

pytestmark = [pytest.mark.campaign, pytest.mark.peer("couchdb")]

IDS = "a", "b", "c/é", "_design/d"
SCALARS = None, True, False, 0, 1, -7, 2.5, 2**40, "", "a", "B", "é"


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Client, Client]]:
    directory = tmp_path_factory.mktemp
    with real_couchdb(directory("real")) as (real,), couch_cluster(directory("ours")) as ours:
        yield real, ours.client()


class Operations:
    """Draws requests, mostly about revisions that exist."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.known: dict[str, list[str]] = {id: [] for id in IDS}
        self.paths = {id: [[]] for id in IDS}

    def value(self, depth: int = 0) -> Any:
        if depth > 1 or self.rng.random() < 0.7:
            return self.rng.choice(SCALARS)
        items = [self.value(depth + 1) for _ in range(self.rng.randrange(3))]
        return self.rng.choice([items, dict(zip("xy", items, strict=False))])

    def revision(self, id: str) -> str:
        return self.rng.choice(self.known[id][-3:] or ["1-" + "0" * 32])

    def document(self, id: str) -> dict[str, Any]:
        document = {"_id": id, "v": self.value()}
        if self.known[id] and self.rng.random() < 0.8:
            document["_rev"] = self.revision(id)
        # CouchDB gives the attachment of a document that is created again the generation 1.
        if ("_rev" in document or not self.known[id]) and self.rng.random() < 0.3:
            data = b64encode(self.rng.randbytes(9)).decode()
            document["_attachments"] = {"f": {"content_type": "image/png", "data": data}}
        return document

    def replicated(self, id: str) -> dict[str, Any]:
        """Return a new revision, or an earlier one again; it has the same content each time."""
        rng, paths = self.rng, self.paths[id]
        if not (path := rng.choice(paths)) or rng.random() < 0.7:
            paths.append(path := [rng.randbytes(16).hex(), *path])
        self.known[id].append(f"{len(path)}-{path[0]}")
        history = {"start": len(path), "ids": path}
        return {"_id": id, "_revisions": history, "v": len(path), "_deleted": path[0] < "3"}

    def selector(self, depth: int = 0) -> dict[str, Any]:
        rng = self.rng
        if depth < 2 and rng.random() < 0.3:
            parts = [self.selector(depth + 1) for _ in range(2)]
            return rng.choice(
                [{"$and": parts}, {"$or": parts}, {"$nor": parts}, {"$not": parts[0]}]
            )
        conditions = [{name: rng.choice(SCALARS)} for name in ("$eq", "$ne", "$lt", "$gte")]
        conditions += [{name: rng.sample(SCALARS, 4)} for name in ("$in", "$nin")]
        conditions += [{"$exists": rng.random() < 0.5}, {"$type": "number"}, {"$size": 1}]
        conditions += [{"$mod": [2, 1]}, {"$elemMatch": {"$gt": 0}}]
        return {rng.choice(["v", "v", "v.x"]): rng.choice(conditions)}

    def draw(self) -> tuple[str, str, Any]:
        rng = self.rng
        id = rng.choice(IDS)
        path, rev = "/" + quote(id, safe=""), self.revision(id)
        path = path.replace("_design%2F", "_design/")
        flags = "&".join(f"{each}=true" for each in ("revs", "attachments") if rng.random() < 0.5)
        bound = f"{rng.choice(['startkey', 'endkey'])}={quote(json.dumps(id))}"
        order = f"descending={rng.choice(['true', 'false'])}&skip={rng.randrange(2)}"
        match rng.randrange(16):
            case 0 | 1:
                return "PUT", path, self.document(id)
            case 2:  # CouchDB sorts the documents of a request, which shows in its feed
                return (
                    "POST",
                    "/_bulk_docs",
                    {"docs": [*map(self.document, sorted(rng.sample(IDS, 2)))]},
                )
            case 3:
                return "POST", "/_bulk_docs", {"docs": [self.replicated(id)], "new_edits": False}
            case 4 | 5:
                return "DELETE", f"{path}?rev={rev}", None
            case 6:
                return "GET", f"{path}?conflicts=true&deleted_conflicts=true&{flags}", None
            case 7:
                return "GET", f"{path}?rev={rev}&{flags}", None
            case 8:
                return "GET", f"{path}?open_revs=all&{flags}", None
            case 9:
                return "POST", "/_revs_diff", {id: [rev, "9-" + "f" * 32]}
            case 10:
                return "POST", f"/_bulk_get?{flags}", {"docs": [{"id": id, "rev": rev}]}
            case 11:
                return "GET", f"/_all_docs?include_docs=true&{bound}&{order}", None
            case 12:
                return "POST", "/_all_docs?include_docs=true", {"keys": [id, "none"]}
            case 13:
                return "GET", f"/_changes?style=all_docs&limit={rng.randint(1, 5)}", None
            case 14:
                return "GET", f"{path}/f", None
        return "POST", "/_find", {"selector": self.selector()}

    def learn(self, answer: Any) -> None:
        for row in answer if isinstance(answer, list) else [answer]:
            if isinstance(row, dict) and row.get("ok") is True:
                self.known[row["id"]].append(row["rev"])


def comparable(answer: Answer) -> Any:
    """Return `answer` without opaque values, and without orders that CouchDB does not promise."""

    def plain(value: Any, key: str = "") -> Any:
        if isinstance(value, dict):
            opaque = "seq", "last_seq", "bookmark", "warning"
            return {name: plain(item, name) for name, item in value.items() if name not in opaque}
        if isinstance(value, list):
            unordered = key in ("", "changes", "possible_ancestors")
            items = [plain(item, "item") for item in value]
            return (
                sorted(items, key=lambda item: json.dumps(item, sort_keys=True))
                if unordered
                else items
            )
        return repr(value)

    is_json = answer.headers["Content-Type"].startswith("application/json")
    return answer.status, plain(answer.json) if is_json else answer.data


@pytest.mark.parametrize("number", range(4))
def test_random_operations_get_couchdbs_answers(
    servers: tuple[Client, Client], number: int
) -> None:
    operations = Operations(int(os.environ.get("SEED", "0")) + number)
    real, ours = (Client(server.port, prefix=f"/random{number}") for server in servers)
    for each in (real, ours):
        each.ok("PUT", "?q=1")  # with one shard, CouchDB's feed has one order
    differences = []
    for _ in range(200):
        request = operations.draw()
        expected, found = real(*request), ours(*request)
        if comparable(expected) != comparable(found):
            differences.append(f"{request}\n  CouchDB: {expected.data}\n  Comitia: {found.data}")
        if request[0] != "GET":
            operations.learn(expected.json)
    assert not differences, "\n".join(differences[:6])


def test_couchdbs_replicator_copies_in_and_out(servers: tuple[Client, Client]) -> None:
    real, ours = servers
    source, hub, target = real.new_database(), ours.new_database(), real.new_database()
    files = {
        "z.txt": ("text/plain", b"a line\r\n" * 9999),
        "a.png": ("image/png", os.urandom(1 << 21)),
    }
    attachments = {
        name: {"content_type": content_type, "revpos": 1, "data": b64encode(data).decode()}
        for name, (content_type, data) in files.items()
    }
    stubs = {name: {"stub": True, "revpos": 1} for name in files}
    source.merge("d", 1, "z")
    source.merge("gone", 2, "ba", _deleted=True)
    for history, attached in ("a", attachments), ("ba", stubs):
        source.merge("d", len(history), history, _attachments=attached)
        for one, other in (source, hub), (hub, target):
            report = real.ok("POST", "/_replicate", {"source": one.url, "target": other.url})
            assert report["history"][0]["doc_write_failures"] == 0
    for each in (hub, target):
        assert (each.leaves("d"), each.leaves("gone")) == (["1-z", "2-b"], ["2-b"])
        assert all(each("GET", f"/d/{name}").data == data for name, (_, data) in files.items())
