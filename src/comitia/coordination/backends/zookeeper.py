"""A session with ZooKeeper: nodes that end with it.  Tokens are the zxids that created them.

`pip install 'comitia[zookeeper]'`.  The sequence number in a node's name cannot be the token: it
restarts after the parent was removed.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any
from urllib.parse import quote

from kazoo.client import KazooClient
from kazoo.exceptions import (
    AuthFailedError,
    KazooException,
    NoAuthError,
    NodeExistsError,
    NoNodeError,
    SessionExpiredError,
    UnimplementedError,
)
from kazoo.handlers.threading import KazooTimeoutError, SequentialThreadingHandler
from kazoo.loggingsupport import BLATHER
from kazoo.protocol.serialization import Create2
from kazoo.security import CREATOR_ALL_ACL, OPEN_ACL_UNSAFE

from comitia.coordination.backends.queue_locks import QueueBackend, QueueEntry
from comitia.coordination.endpoints import Endpoint
from comitia.coordination.errors import CoordinationError, Lost, Unreachable

ROOT = "/comitia"
TIMEOUT_FACTOR = 2.0
"""The session lasts this much longer than any program here relies on it.

ZooKeeper's leader counts from the last sign of life that another member has passed on, which
happens twice a tick.  If that member is lost, the leader may only know the renewal before the last,
a third of the time earlier, and no session is shorter than two ticks.
"""
SEQUENCE_NUMBERS = 1 << 32
"""ZooKeeper has this many numbers for the nodes of a parent, and then restarts with the lowest."""
ENDED = "ZooKeeper has ended this session: it was not renewed in time"


class CreateContainer(Create2):  # type: ignore[misc]
    """Creates a node that ZooKeeper removes some time after its last child.

    Otherwise one lock per invoice, say, would fill ZooKeeper. kazoo does not offer this request.
    """

    type = 19
    FLAG = 4


class KazooLogFilter(logging.Filter):
    """Reads two facts from kazoo's log that kazoo reports nowhere else: how long the server keeps
    the session, and why there is no connection.
    """

    def __init__(self) -> None:
        super().__init__()
        self.ms = 0
        self.problem = ""

    def filter(self, record: logging.LogRecord) -> bool:
        """Let through errors only: callers learn by other means that a server is gone."""
        if isinstance(record.args, tuple) and str(record.msg).startswith("Session created"):
            self.ms = int(str(record.args[2]))
        elif record.levelno == logging.WARNING:
            problem = record.getMessage().partition("connection error: ")[2]
            self.problem = problem if problem not in ("", "None") else self.problem
        return record.levelno >= logging.ERROR


class ShortTimeoutHandler(SequentialThreadingHandler):  # type: ignore[misc]
    """Tries again soon if no answer comes.

    A member that is just starting may accept a connection and never answer, and a machine that is
    off does not refuse connections. kazoo waits for as long as the session lasts, so that the
    session ends meanwhile.
    """

    def __init__(self, patience_s: float) -> None:
        super().__init__()
        self._least_s = self._patience_s = patience_s

    def create_connection(self, *args: Any, timeout: float, **kwargs: Any) -> Any:
        """Connect to one member."""
        return super().create_connection(*args, timeout=min(timeout, self._least_s), **kwargs)

    def select(self, reading: Any, writing: Any, failing: Any, timeout: float) -> Any:
        """Wait for these sockets, only one while kazoo awaits an answer that must come."""
        if len(reading) != 1 or writing:
            return super().select(reading, writing, failing, timeout)
        found = super().select(reading, writing, failing, min(timeout, self._patience_s))
        # Each attempt gives a slow member more time than the last.
        self._patience_s = self._least_s if found[0] else 2 * self._patience_s
        return found


class ZooKeeperSession:
    """See `comitia.coordination.backends.queue_locks.QueueSession`."""

    def __init__(self, servers: Sequence[Endpoint], ttl_s: float) -> None:
        self._servers = servers
        self._patience_s = max(0.5, min(ttl_s / 3, 3.0))
        self.longest_pause_s = min(ttl_s / 3, 2.0)
        heard, logger = KazooLogFilter(), logging.Logger("comitia.zookeeper", BLATHER)
        logger.addFilter(heard)
        logger.parent = logging.getLogger()
        hosts = ",".join(map(str, servers))
        self._client: Any = KazooClient(
            hosts,
            timeout=ttl_s * TIMEOUT_FACTOR,
            logger=logger,
            handler=ShortTimeoutHandler(self._patience_s),
            **_identity(servers[0]),
        )
        self._made: dict[str, str] = {}
        """The node of each entry that this session has added."""
        self._astray: set[str] = set()
        """Names of entries that may have been added, though no answer came."""
        self._known: dict[str, dict[str, QueueEntry]] = {}
        """The entries read last, by parent and node: entries never change."""
        try:
            self._client.start(timeout=max(ttl_s, self._patience_s))
        except KazooTimeoutError as error:
            self.end()
            why = f": {heard.problem}" * bool(heard.problem)
            raise Unreachable(f"no member of ZooKeeper answers at {hosts}{why}") from error
        self._session = self._client.client_id[0]
        self.ttl_s = heard.ms / 1000 / TIMEOUT_FACTOR
        if not heard.ms:
            self.end()
            raise Unreachable("kazoo does not tell for how long ZooKeeper keeps the session")

    def _wait(self, name: str, *args: Any, **kwargs: Any) -> Any:
        """Return the result of kazoo's `name`, or None if there is no such node."""
        try:
            return self._answer(getattr(self._client, f"{name}_async")(*args, **kwargs))
        except NoNodeError:
            return None

    def _answer(self, pending: Any, patience_s: float = 0) -> Any:
        """Wait for an answer, but not for ever: kazoo waits as long as it is not connected."""
        patience_s = patience_s or self._patience_s
        try:
            found = pending.get(timeout=patience_s)
        except (NoNodeError, NodeExistsError, UnimplementedError):
            raise
        except SessionExpiredError as error:
            raise Lost(ENDED) from error
        except (NoAuthError, AuthFailedError) as error:
            raise CoordinationError(
                f"ZooKeeper refuses it: {ROOT} or what is in it belongs to another user"
            ) from error
        except KazooTimeoutError as error:
            raise Unreachable(f"ZooKeeper: no answer within {patience_s:g} s") from error
        except KazooException as error:
            raise Unreachable(f"ZooKeeper: {str(error) or type(error).__name__}") from error
        if self._client.client_id is None or self._client.client_id[0] != self._session:
            raise Lost(ENDED)
        return found

    def renew(self) -> None:
        # A replaced leader answers reads, and `sync`, until it notices.  A transaction needs a
        # quorum, even if it changes nothing and whatever its result.
        nothing = self._client.transaction()
        nothing.check("/", -1)
        self._answer(nothing.commit_async(), self.ttl_s / 2)  # long enough for a slow disk

    def add(self, place: str, name: str, value: str) -> None:
        parent = _path(place)
        if name in self._astray and (added := self._named(parent, name)):
            self._made[name] = added[0]
            return
        self._astray.add(name)
        entry = f"{parent}/{name}_", value.encode()
        while (node := self._wait("create", *entry, ephemeral=True, sequence=True)) is None:
            self._make(parent)
        self._made[name] = node.rpartition("/")[2]
        self._astray.discard(name)

    def _make(self, parent: str) -> None:
        acl = self._client.default_acl or OPEN_ACL_UNSAFE
        pending = self._client.handler.async_result()
        self._client._call(CreateContainer(parent, b"", acl, CreateContainer.FLAG), pending)
        try:
            with suppress(NodeExistsError):  # another program was quicker
                self._answer(pending)
        except NoNodeError:  # the first lock of all: the caller repeats the attempt
            self._wait("ensure_path", ROOT)
        except UnimplementedError:  # before ZooKeeper 3.5.3
            self._wait("ensure_path", parent)

    def _children(self, parent: str, tell: Callable[..., object] | None = None) -> list[str]:
        """Return the nodes in `parent`, the oldest first.  A queue's numbers are close together."""
        found = self._wait("get_children", parent, watch=tell) or ()
        numbers = {child: int(child.rpartition("_")[2]) for child in found}
        middle = next(iter(numbers.values()), 0) - SEQUENCE_NUMBERS // 2
        return sorted(found, key=lambda child: (numbers[child] - middle) % SEQUENCE_NUMBERS)

    def _named(self, parent: str, name: str) -> list[str]:
        return [each for each in self._children(parent) if each.startswith(f"{name}_")]

    def turn(self, place: str, name: str, size: int, tell: Callable[..., object]) -> int:
        parent, mine = _path(place), self._made[name]
        children = self._children(parent, tell if size > 1 else None)
        position = children.index(mine) if mine in children else -1
        if position < 0:
            raise Lost(ENDED)
        if not size or position < size:
            if (stat := self._wait("exists", f"{parent}/{mine}")) is None:
                raise Lost(ENDED)
            return int(stat.czxid)
        # Each waiting program watches the entry before its own, so the end of an entry wakes only
        # one.
        if size == 1 and not self._wait("get", f"{parent}/{children[position - 1]}", watch=tell):
            tell()
        return 0

    def entries(self, place: str) -> Sequence[QueueEntry]:
        parent = _path(place)
        before, found = self._known.get(parent, {}), {}
        for child in self._children(parent):
            if (entry := before.get(child)) is None:
                node = self._wait("get", f"{parent}/{child}")
                if node is None:
                    continue
                value, stat = node
                entry = QueueEntry(child.rpartition("_")[0], stat.czxid, value.decode())
            found[child] = entry
        if found:
            self._known[parent] = found
        else:
            self._known.pop(parent, None)
        return list(found.values())

    def remove(self, place: str, name: str) -> None:
        parent = _path(place)
        sure = name in self._made and name not in self._astray
        for child in [self._made[name]] if sure else self._named(parent, name):
            self._wait("delete", f"{parent}/{child}")
        self._made.pop(name, None)
        self._astray.discard(name)

    def end(self) -> None:
        with suppress(KazooException, KazooTimeoutError):
            self._client.stop()
            self._client.close()

    def will(self) -> Callable[[], object]:
        return partial(_end, self._servers, self._client.client_id)


def _end(servers: Sequence[Endpoint], session: tuple[int, bytes]) -> None:
    hosts, identity = ",".join(map(str, servers)), _identity(servers[0])
    client = KazooClient(hosts, client_id=session, **identity)
    client.start()
    client.stop()


def _identity(server: Endpoint) -> dict[str, Any]:
    """Return our identity in kazoo's form.  Other users may not change what a user makes."""
    found: dict[str, Any] = {}
    if server.user is not None:
        found["auth_data"] = [("digest", f"{server.user}:{server.password or ''}")]
        found["default_acl"] = CREATOR_ALL_ACL
    if server.authority is not None:
        found |= {"use_ssl": True, "check_hostname": True, "ca": server.authority_file}
        found |= {"certfile": server.certificate, "keyfile": server.key}
    return found


def _path(place: str) -> str:
    return f"{ROOT}/{quote(place, safe=':')}"


def backend(servers: Sequence[Endpoint], ttl_s: float) -> QueueBackend:
    """Return locks on the ZooKeeper ensemble of `servers`."""
    return QueueBackend("ZooKeeper", lambda: ZooKeeperSession(servers, ttl_s), ttl_s)
