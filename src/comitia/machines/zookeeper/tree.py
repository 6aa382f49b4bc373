"""The nodes of the tree, and the rules for creating, changing and deleting them.

Most nodes are stored as nothing but the reply to getData: the length of the data, the data, and the
Stat.  A read copies these bytes, and the garbage collector has no object to examine.  A node that
never changed is shorter still, because its whole Stat follows from its zxid.  The children of a
node, the nodes of a session and the ends of containers follow from the nodes, so snapshots leave
them out.

Each rule makes its checks in ZooKeeper's order, so that a request with two faults gets the same
error.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator
from typing import Final
from zlib import crc32

import msgspec
from sortedcontainers import SortedList

from comitia.machines.zookeeper import access
from comitia.machines.zookeeper.access import OPEN, permissions
from comitia.machines.zookeeper.records import (
    AVERSION,
    BAD_ARGUMENTS,
    BAD_VERSION,
    CHILDREN,
    CVERSION,
    EPHEMERAL_PARENT,
    LONG,
    MTIME,
    NO_AUTH,
    NO_NODE,
    NODE_EXISTS,
    NOT_EMPTY,
    OWNER,
    PZXID,
    STAT,
    VERSION,
    Refused,
    string,
    wrapped,
)

SHARDS: Final = 1024
_MASK: Final = SHARDS - 1
CHUNK: Final = 256 << 10
"""The approximate bytes of a chunk of a snapshot."""
APART: Final = 4096
"""Longer data lie apart from their Stat, so that a new child does not copy them."""
TIME_BITS: Final = 20
"""A zxid is at least the cluster time in milliseconds, shifted by this many bits."""
CONTAINER: Final = -1
CONTAINER_MS: Final = 10_000
"""A container is removed this long after its last child."""
RESERVED: Final = (b"/", b"/zookeeper", b"/zookeeper/config", b"/zookeeper/quota")
"""These nodes exist from the start, and cannot be deleted."""

# Kinds of changes; the first four are the types of ZooKeeper's events.
CREATED, DELETED, DATA_CHANGED, CHILDREN_CHANGED, ACL_CHANGED, DETACHED = range(1, 7)

Change = tuple[int, int, bytes, bytes]
"""A zxid, the kind of change, and the path and ACL of the node.  For `DETACHED`, the name of a
session takes the place of the path: its connection no longer counts.
"""

_HIGHEST: Final = 0x7FFF_FFFF
# Views of a Stat that pass on, as bytes, the fields that a change of the data or children keeps.
_OF_DATA: Final = struct.Struct(">8sq8sqi16si12s")
_OF_CHILDREN: Final = struct.Struct(">36si16siq")
_NO_VERSIONS: Final = bytes(12)
_SHORT: Final = 0x80
"""Begins the short form of a node; no length of data begins with this byte."""
_NO_OWNER: Final = bytes(8)
_NAME: Final = re.compile("[^/\0-\x1f\x7f-\x9f\ud800-\uf8ff\ufff0-\U0010ffff]+")


class Special(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A node that needs more than the reply to getData."""

    data: bytes
    """Begins with its length."""
    stat: bytes
    acl: bytes = OPEN
    life: int = 0
    """`CONTAINER`, or its time to live in milliseconds; 0 for all others."""
    negative: bool = False
    """Whether the numbers of sequential children have wrapped: the Stat lacks that bit."""


Node = bytes | Special
Shard = dict[bytes, Node]

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Shard).decode


def node_of(
    data: bytes, stat: bytes, acl: bytes = OPEN, life: int = 0, negative: bool = False
) -> Node:
    """Return a node in its smallest form."""
    if acl or life or negative or len(data) > APART:
        return Special(data, stat, acl, life, negative)
    return data + stat


def parts_of(node: Node) -> Special:
    """Return a node in the form that has all parts."""
    return Special(node[:-68], node[-68:]) if isinstance(node, bytes) else node


def stat_of(node: Node) -> bytes:
    """Return the Stat of a node."""
    return node[-68:] if isinstance(node, bytes) else node.stat


def acl_of(node: Node) -> bytes:
    """Return the ACL of a node."""
    return OPEN if isinstance(node, bytes) else node.acl


def parent_of(path: bytes) -> bytes:
    """Return the path of the parent; the root is its own."""
    return path.rpartition(b"/")[0] or b"/"


def is_name(name: bytes) -> bool:
    """Return whether a node may have this name."""
    return _NAME.fullmatch(name.decode("utf-8", "replace")) is not None and name not in _DOTS


_DOTS: Final = (b".", b"..")


def is_path(path: bytes) -> bool:
    """Return whether a node may have this path."""
    return path == b"/" or (path[:1] == b"/" and all(map(is_name, path[1:].split(b"/"))))


def _shortened(node: Node) -> Node:
    """Return a node as its shard keeps it.  Equal nodes get equal forms, as digests need."""
    if not isinstance(node, bytes) or node[-36:-24] != _NO_VERSIONS:
        return node
    short = b"%c%b%b" % (_SHORT, node[-68:-60], node[4:-68])
    return short if _whole(short) == node else node


def _whole(short: bytes) -> bytes:
    """Return the node that has this short form."""
    zxid, data = LONG.unpack_from(short, 1)[0], short[9:]
    time_ms = zxid >> TIME_BITS
    return string(data) + STAT.pack(zxid, zxid, time_ms, time_ms, 0, 0, 0, 0, len(data), 0, zxid)


def _size(path: bytes, node: Node) -> int:
    return len(path) + (len(node) - 72 if isinstance(node, bytes) else len(node.data) - 4)


def _leave(index: dict[bytes, dict[bytes, None]], key: bytes, path: bytes) -> None:
    paths = index[key]
    del paths[path]
    if not paths:
        del index[key]


def _check_version(wanted: int, version: int) -> None:
    if wanted not in (-1, version):
        raise Refused(BAD_VERSION)


class Tree:
    """All nodes.  The machine sets `zxid`, `time_ms` and `client` before each write."""

    def __init__(self) -> None:
        self.zxid = self.time_ms = 0
        self.client = b""
        """The identities of the client that writes."""
        self.changes: list[Change] = []
        """The changes that the machine has not passed on yet."""
        self.children: dict[bytes, dict[bytes, None]] = {}
        """The paths of the children of each node that has any."""
        self.ephemerals: dict[bytes, dict[bytes, None]] = {}
        """The paths of the nodes of each session that has any."""
        self.size = 0
        """The bytes of all paths and data."""
        self._shards: list[Shard] = [{} for _ in range(SHARDS)]
        self._frozen: dict[int, Shard] = {}  # the shards that a snapshot has yet to read
        self._undo: list[tuple[bytes, Node | None]] | None = None
        self._old_size = 0
        self._ends: dict[bytes, int] = {}  # of containers and nodes with a time to live
        self._queue: SortedList = SortedList()

    @classmethod
    def planted(cls) -> Tree:
        """Return the tree of a new cluster."""
        tree = cls()
        for path, children in zip(RESERVED, (1, 2, 0, 0), strict=True):
            acl = access.READ_ONLY if path == b"/zookeeper/config" else OPEN
            stat = STAT.pack(0, 0, 0, 0, 0, -children, -1 if acl else 0, 0, 0, children, 0)
            tree._put(path, node_of(string(b""), stat, acl), None)
        return tree

    def __len__(self) -> int:
        return sum(map(len, self._shards))

    def get(self, path: bytes) -> Node | None:
        """Return the node at `path`, if there is one."""
        node = self._shards[crc32(path) & _MASK].get(path)
        return _whole(node) if isinstance(node, bytes) and node[0] == _SHORT else node

    def find(self, path: bytes, client: bytes, permission: int) -> Node:
        """Return the node at `path` if `client` has the permission for it; raises Refused."""
        node = self._shards[crc32(path) & _MASK].get(path)
        if node is None:
            raise Refused(NO_NODE)
        if isinstance(node, bytes):
            return _whole(node) if node[0] == _SHORT else node
        if not permissions(node.acl, client) & permission:
            raise Refused(NO_AUTH)
        return node

    def below(self, path: bytes) -> Iterator[bytes]:
        """Yield the paths of all descendants of a node, each after its parent."""
        parents = [path]
        while parents:
            for child in self.children.get(parents.pop(), ()):
                yield child
                if child in self.children:
                    parents.append(child)

    # -- the rules; each raises Refused before it changes anything --

    def create(
        self, path: bytes, data: bytes, acl: bytes, sequential: bool, owner: int, life: int
    ) -> tuple[bytes, bytes]:
        """Create a node; return its path and Stat."""
        above, slash, name = path.rpartition(b"/")
        if not slash or b"\0" in path:
            raise Refused(BAD_ARGUMENTS)
        acl = access.stored(acl, self.client) if acl else acl
        parent = self.find(above or b"/", self.client, access.CREATE)
        stat = STAT.unpack(stat_of(parent))
        # cversion counts creations and deletions, and `children` is their difference.
        number = (stat[CVERSION] + stat[CHILDREN] & 0xFFFF_FFFF) >> 1
        if sequential:
            negative = not isinstance(parent, bytes) and parent.negative
            digits = b"%010d" % (number - 0x8000_0000 * negative)
            path, name = path + digits, name + digits
        if self.get(path) is not None:
            raise Refused(NODE_EXISTS)
        if above == b"/" or not is_name(name):
            raise Refused(BAD_ARGUMENTS)
        if stat[OWNER]:
            raise Refused(EPHEMERAL_PARENT)
        zxid, time_ms = self.zxid, self.time_ms
        made = STAT.pack(zxid, zxid, time_ms, time_ms, 0, 0, 0, owner, len(data) - 4, 0, zxid)
        self._put(path, node_of(data, made, acl, life), None)
        self.changes.append((zxid, CREATED, path, acl))
        self._count_child(above or b"/", parent, 1, number == _HIGHEST)
        return path, made

    def delete(self, path: bytes, version: int) -> None:
        """Delete a node; the permission is that of its parent."""
        if b"/" not in path or b"\0" in path or path in RESERVED:
            raise Refused(BAD_ARGUMENTS)
        self.find(parent_of(path), self.client, access.DELETE)
        if (node := self.get(path)) is None:
            raise Refused(NO_NODE)
        if version != -1:
            _check_version(version, STAT.unpack(stat_of(node))[VERSION])
        if path in self.children:
            raise Refused(NOT_EMPTY)
        self.remove(path)

    def remove(self, path: bytes) -> None:
        """Delete a node that exists and has no children, without any check."""
        above = parent_of(path)
        node, parent = self.get(path), self.get(above)
        assert node is not None and parent is not None, path
        self._put(path, None, node)
        self.changes.append((self.zxid, DELETED, path, acl_of(node)))
        self._count_child(above, parent, -1)

    def set_data(self, path: bytes, data: bytes, version: int) -> bytes:
        """Replace the data of a node; return its Stat."""
        node = self._existing(path, access.WRITE)
        czxid, _, ctime, _, was, others, length, rest = _OF_DATA.unpack(stat_of(node))
        if version != -1:
            _check_version(version, was)
        zxid, size = self.zxid, len(data) - 4
        now = was + 1 if was < _HIGHEST else wrapped(was + 1)
        made = _OF_DATA.pack(czxid, zxid, ctime, self.time_ms, now, others, size, rest)
        self.size += size - length
        if isinstance(node, bytes) and size < APART:
            self._put(path, data + made, node)
            self.changes.append((zxid, DATA_CHANGED, path, OPEN))
        else:
            old = parts_of(node)
            self._put(path, node_of(data, made, old.acl, old.life, old.negative), node)
            self.changes.append((zxid, DATA_CHANGED, path, old.acl))
        return made

    def set_acl(self, path: bytes, acl: bytes, version: int) -> bytes:
        """Replace the ACL of a node; return its Stat."""
        if not is_path(path):
            raise Refused(BAD_ARGUMENTS)
        acl = access.stored(acl, self.client)
        node = self.find(path, self.client, access.ADMIN)
        parts = parts_of(node)
        stat = [*STAT.unpack(parts.stat)]
        _check_version(version, stat[AVERSION])
        stat[AVERSION] = wrapped(stat[AVERSION] + 1)
        made = STAT.pack(*stat)
        self._put(path, node_of(parts.data, made, acl, parts.life, parts.negative), node)
        self.changes.append((self.zxid, ACL_CHANGED, path, acl))
        return made

    def check(self, path: bytes, version: int) -> None:
        """Refuse unless a node has this version."""
        _check_version(version, STAT.unpack(stat_of(self._existing(path, access.READ)))[VERSION])

    def _existing(self, path: bytes, permission: int) -> Node:
        try:
            return self.find(path, self.client, permission)
        except Refused:
            if is_path(path):
                raise
            raise Refused(BAD_ARGUMENTS) from None

    def _count_child(self, path: bytes, node: Node, more: int, wraps: bool = False) -> None:
        """The node at `path` has gained or lost a child."""
        first, was, others, children, _ = _OF_CHILDREN.unpack(stat_of(node))
        now = was + 1 if was < _HIGHEST else wrapped(was + 1)
        made = _OF_CHILDREN.pack(first, now, others, children + more, self.zxid)
        if isinstance(node, bytes) and not wraps:
            self._put(path, node[:-68] + made, node)
            self.changes.append((self.zxid, CHILDREN_CHANGED, path, OPEN))
        else:
            old = parts_of(node)
            self._put(path, node_of(old.data, made, old.acl, old.life, old.negative ^ wraps), node)
            self.changes.append((self.zxid, CHILDREN_CHANGED, path, old.acl))

    # -- all or nothing --

    def begin(self) -> int:
        """Remember the old nodes from now on; return the mark for `roll_back`."""
        self._undo, self._old_size = [], self.size
        return len(self.changes)

    def commit(self) -> None:
        """Keep the changes since `begin`."""
        self._undo = None

    def roll_back(self, mark: int) -> None:
        """Take back the changes since `begin`."""
        undo, self._undo = self._undo or [], None
        for path, node in reversed(undo):
            self._put(path, node, self.get(path))
        self.size = self._old_size
        del self.changes[mark:]

    # -- the only place that changes a shard, and all that follows from the nodes --

    def _put(self, path: bytes, node: Node | None, old: Node | None) -> None:
        """Replace `old` by `node`; None stands for no node."""
        index = crc32(path) & _MASK
        shard = self._shards[index]
        if self._frozen and self._frozen.get(index) is shard:
            shard = self._shards[index] = shard.copy()
        if self._undo is not None:
            self._undo.append((path, old))
        if node is None:
            assert old is not None
            del shard[path]
            self._unlink(path, old)
        else:
            shard[path] = _shortened(node)
            if old is None:
                self._link(path, node)
        if self._ends and path in self._ends:
            self._queue.remove((self._ends.pop(path), path))
        if isinstance(node, Special) and node.life:
            self._time(path, node)

    def _link(self, path: bytes, node: Node) -> None:
        self.size += _size(path, node)
        if path != b"/":
            self.children.setdefault(parent_of(path), {})[path] = None
        if (owner := stat_of(node)[44:52]) != _NO_OWNER:
            self.ephemerals.setdefault(owner, {})[path] = None

    def _unlink(self, path: bytes, node: Node) -> None:
        self.size -= _size(path, node)
        _leave(self.children, parent_of(path), path)
        if (owner := stat_of(node)[44:52]) != _NO_OWNER:
            _leave(self.ephemerals, owner, path)

    def _time(self, path: bytes, node: Special) -> None:
        """Note when a container, or a node with a time to live, is removed unless it changes."""
        stat = STAT.unpack(node.stat)
        if stat[CHILDREN] or (node.life == CONTAINER and not stat[CVERSION]):
            return  # a container that never had a child waits for its first
        if node.life == CONTAINER:
            end_ms = (stat[PZXID] >> TIME_BITS) + CONTAINER_MS
        else:
            end_ms = stat[MTIME] + node.life
        self._ends[path] = end_ms
        self._queue.add((end_ms, path))

    def overdue(self, now_ms: int) -> bytes | None:
        """Return the first node whose time is over, if there is one."""
        if not self._ends:
            return None
        first: tuple[int, bytes] = self._queue[0]
        return first[1] if first[0] < now_ms else None

    # -- snapshots --

    def chunks(self) -> Iterator[bytes]:
        """Yield the nodes in chunks; the tree must not change meanwhile."""
        for shard in self._shards:
            yield from _cut(shard)

    def snapshot(self) -> Iterator[bytes]:
        """Return the present nodes in chunks, while the tree changes; one snapshot at a time."""
        self._frozen = dict(enumerate(self._shards))
        return _thawing(self._frozen)

    def restore(self, chunk: bytes, acls: dict[bytes, bytes]) -> None:
        """Add the nodes of a chunk; `acls` has one object for each ACL of the chunks so far."""
        for path, node in _decode(chunk).items():
            if isinstance(node, Special):
                node = msgspec.structs.replace(node, acl=acls.setdefault(node.acl, node.acl))
            elif node[:1] == bytes((_SHORT,)):
                node = _whole(node)
            self._put(path, node, None)


def session_name(number: int) -> bytes:
    """Return the name of a session: its number as the Stat of its nodes has it."""
    return LONG.pack(number)


def _thawing(frozen: dict[int, Shard]) -> Iterator[bytes]:
    try:
        for index in range(SHARDS):
            yield from _cut(frozen[index])
            del frozen[index]
    finally:
        frozen.clear()  # an abandoned snapshot keeps no memory alive


def _cut(shard: Shard) -> Iterator[bytes]:
    part: Shard = {}
    size = 0
    for path, node in shard.items():
        part[path] = node
        size += len(path) + (len(node) if isinstance(node, bytes) else len(node.data) + 128)
        if size > CHUNK:
            yield _encode(part)
            part, size = {}, 0
    if part:
        yield _encode(part)
