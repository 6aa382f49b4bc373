"""A session with etcd: a lease, and keys that end with it.  Tokens are the revisions that created
the keys.

`pip install 'comitia[etcd]'`.  Restoring a backup sets revisions back, unless etcd is configured to
raise them (`etcdutl snapshot restore --bump-revision`).

**Renewals.**  The leader of etcd answers a keep-alive alone.  If its disk hangs, it continues so
after the others have replaced it and have ended the lease.  So a renewal counts only once a read
that takes a quorum was answered in the same term: that of the last entry which the answering member
has applied.  The leader of that term has renewed the lease, then, and was the leader afterwards.
To find the lease or one of its keys would say less: a new leader keeps both until the time of the
lease is over, however little of it the holder may still count on.
"""

from __future__ import annotations

import re
from base64 import b64decode, b64encode
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from math import ceil
from typing import Any

import msgspec
from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import Etcd3Exception

from comitia.coordination.backends.queue_locks import QueueBackend, QueueEntry
from comitia.coordination.endpoints import Endpoint
from comitia.coordination.errors import CoordinationError, Lost, Unreachable

PREFIX = "comitia/"
TOMBSTONE_PREFIX = f"{PREFIX}given up\0"
"""Prefix for the names of entries that must not be added during the rest of the session."""
REVOKE_TIMEOUT_S = 0.6
"""How long each member may take to end the session of a process that is gone."""
ENDED = "etcd has ended this session: it was not renewed in time"
INVALID, NOT_PERMITTED, NOT_AUTHENTICATED = 3, 7, 16
"""Codes of gRPC for errors that are the same at every member."""


class ErrorResponse(msgspec.Struct):
    """An error returned by etcd; only some versions repeat the message as `error`."""

    message: str = ""
    error: str = ""
    code: int = 0


class EtcdSession:
    """See `comitia.coordination.backends.queue_locks.QueueSession`."""

    longest_pause_s = 0.4

    def __init__(self, servers: Sequence[Endpoint], ttl_s: float) -> None:
        self.ttl_s = ttl_s
        patience_s = max(0.25, min(ttl_s / 5, 3.0))
        self._members = [(each, _client(each, patience_s)) for each in servers]
        self._at = 0  # the member that answered last
        self._revision = 0
        self._astray: set[str] = set()
        """Names whose addition was requested without an answer: etcd may still add them later."""
        # A lease whose grant was not answered may be left over: it expires by itself.
        self._lease = int(self._ask("/lease/grant", {"TTL": ceil(ttl_s) + 1, "ID": 0})["ID"])

    def _ask(
        self, path: str, body: dict[str, Any], unanswered: Callable[[], object] = lambda: None
    ) -> Any:
        problems = []
        for _ in self._members:
            server, client = self._members[self._at % len(self._members)]
            try:
                return _post(server, client, path, body)
            except (Etcd3Exception, OSError, ValueError) as error:
                text, code = _parse_error(error)
                if "lease not found" in text:
                    raise Lost(ENDED) from error
                if code in (INVALID, NOT_PERMITTED, NOT_AUTHENTICATED):
                    raise CoordinationError(f"etcd refuses it: {text}") from error
                problems.append(f"{server}: {text}")
                unanswered()
            self._at += 1
        raise Unreachable(f"no member of etcd answers: {'; '.join(problems)}")

    def renew(self) -> None:
        renewed = self._ask("/lease/keepalive", {"ID": self._lease})["result"]
        if int(renewed.get("TTL", 0)) <= 0:
            raise Lost(ENDED)
        read = self._ask("/kv/range", {"key": _bytes(PREFIX), "count_only": True})["header"]
        if read["raft_term"] != renewed["header"]["raft_term"]:
            raise Unreachable("etcd has another leader than the one that renewed the session")
        if (revision := int(read["revision"])) < self._revision:
            raise Lost("etcd was taken back to an earlier state, as by a backup")
        self._revision = revision

    def add(self, place: str, name: str, value: str) -> None:
        key = _bytes(f"{PREFIX}{place}\0{name}")
        absent = [
            {"key": each, "target": "CREATE", "result": "EQUAL", "create_revision": 0}
            for each in (key, _bytes(TOMBSTONE_PREFIX + name))
        ]
        put = {"key": key, "value": _bytes(value), "lease": self._lease}
        self._ask(
            "/kv/txn",
            {"compare": absent, "success": [{"request_put": put}]},
            lambda: self._astray.add(name),
        )

    def turn(self, place: str, name: str, size: int, tell: Callable[..., object]) -> int:
        # The answer has at most as many entries as there are places, however many programs wait.
        first = self._entries(place, {"limit": size, "keys_only": True} if size else {})
        for entry in first:
            if entry.name == name:
                return entry.token
        if len(first) < size or not size:
            raise Lost(ENDED)
        return 0

    def entries(self, place: str) -> Sequence[QueueEntry]:
        return self._entries(place, {})

    def _entries(self, place: str, more: dict[str, Any]) -> Sequence[QueueEntry]:
        found = self._ask(
            "/kv/range",
            {
                "key": _bytes(f"{PREFIX}{place}\0"),
                "range_end": _bytes(f"{PREFIX}{place}\1"),
                "sort_order": "ASCEND",
                "sort_target": "CREATE",
                **more,
            },
        )
        return [
            QueueEntry(
                _text(row["key"]).partition("\0")[2],
                int(row["create_revision"]),
                _text(row.get("value", "")),
            )
            for row in found.get("kvs", ())
        ]

    def remove(self, place: str, name: str) -> None:
        steps: list[dict[str, Any]] = [
            {"request_delete_range": {"key": _bytes(f"{PREFIX}{place}\0{name}")}}
        ]
        if name in self._astray:
            mark = {"key": _bytes(TOMBSTONE_PREFIX + name), "lease": self._lease}
            steps.append({"request_put": mark})
        with suppress(Lost):  # and all entries with it
            self._ask("/kv/txn", {"success": steps})
        self._astray.discard(name)

    def end(self) -> None:
        with suppress(CoordinationError):
            self._ask("/kv/lease/revoke", {"ID": self._lease})
        for _, client in self._members:
            client.session.close()

    def will(self) -> Callable[[], object]:
        return partial(_revoke, [server for server, _ in self._members], self._lease)


def _revoke(servers: Sequence[Endpoint], lease: int) -> None:
    for server in servers:
        with suppress(Etcd3Exception, OSError, ValueError):
            _post(server, _client(server, REVOKE_TIMEOUT_S), "/kv/lease/revoke", {"ID": lease})
            break


def _client(server: Endpoint, patience_s: float) -> Etcd3Client:
    encrypted = server.authority is not None
    client = Etcd3Client(
        server.host, server.port, "https" if encrypted else "http", timeout=patience_s
    )
    client.session.trust_env = False  # an HTTP proxy does not lead to etcd
    client.session.verify = server.authority_file or True
    if server.certificate is not None and server.key is not None:
        client.session.cert = (server.certificate, server.key)
    return client


def _post(server: Endpoint, client: Etcd3Client, path: str, body: dict[str, Any]) -> Any:
    """Return the answer of one member, and authenticate when it asks for that."""
    try:
        return client.post(client.get_url(path), json=body)
    except Etcd3Exception as error:
        if server.user is None or _parse_error(error)[1] not in (INVALID, NOT_AUTHENTICATED):
            raise
    who = {"name": server.user, "password": server.password or ""}
    client.session.headers.pop("Authorization", None)
    token = client.post(client.get_url("/auth/authenticate"), json=who)["token"]
    client.session.headers["Authorization"] = token
    return client.post(client.get_url(path), json=body)


def _parse_error(error: Exception) -> tuple[str, int]:
    """Return the error message of a member or of the system, and its code, 0 if there is none."""
    text = getattr(error, "detail_text", None) or str(error) or type(error).__name__
    try:
        refusal = msgspec.json.decode(text, type=ErrorResponse)
    except msgspec.MsgspecError:
        system = re.search(r"\] ([\w :]+)|'([\w ]+)'\)+$", text)  # the errors of three libraries
        return (system[1] or system[2]).strip() if system else text, 0
    return (refusal.message or refusal.error or text).removeprefix("etcdserver: "), refusal.code


def _bytes(text: str) -> str:
    return b64encode(text.encode()).decode()


def _text(data: str) -> str:
    return b64decode(data).decode(errors="replace")


def backend(servers: Sequence[Endpoint], ttl_s: float) -> QueueBackend:
    """Return locks on the etcd cluster of `servers`."""
    return QueueBackend("etcd", lambda: EtcdSession(servers, ttl_s), ttl_s)
