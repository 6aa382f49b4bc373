"""The requests that only read the tree: each returns the bytes of its reply, or raises Refused."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from comitia.machines.zookeeper import access
from comitia.machines.zookeeper.records import (
    BAD_ARGUMENTS,
    EXISTS,
    GET_ACL,
    GET_ALL_CHILDREN_NUMBER,
    GET_CHILDREN,
    GET_CHILDREN2,
    GET_DATA,
    INT,
    MALFORMED,
    NO_MORE_STEPS,
    NO_NODE,
    STEP,
    SYNC,
    Refused,
    failed_step,
    read_string,
    string,
    strings,
)
from comitia.machines.zookeeper.tree import Tree, acl_of, stat_of

MAX_MULTI_REPLY: Final = 32 << 20
"""A multiRead whose reply would be longer is refused."""


def _exists(tree: Tree, path: bytes, client: bytes) -> bytes:
    if (node := tree.get(path)) is None:
        raise Refused(BAD_ARGUMENTS if b"\0" in path else NO_NODE)
    return stat_of(node)


def _data(tree: Tree, path: bytes, client: bytes) -> bytes:
    node = tree.find(path, client, access.READ)
    return node if isinstance(node, bytes) else node.data + node.stat


def _children(tree: Tree, path: bytes, client: bytes) -> bytes:
    tree.find(path, client, access.READ)
    return strings(tree.children(path))


def _children_and_stat(tree: Tree, path: bytes, client: bytes) -> bytes:
    return _children(tree, path, client) + _exists(tree, path, client)


def _acl(tree: Tree, path: bytes, client: bytes) -> bytes:
    node = tree.find(path, client, access.READ | access.ADMIN)
    return access.shown(acl_of(node), client) + stat_of(node)


def _descendants(tree: Tree, path: bytes, client: bytes) -> bytes:
    tree.find(path, client, access.READ)
    return INT.pack(sum(1 for _ in tree.below(path)))


def _sync(tree: Tree, path: bytes, client: bytes) -> bytes:
    return string(path)  # every read is as recent as one after a sync


READS: Final[dict[int, Callable[[Tree, bytes, bytes], bytes]]] = {
    EXISTS: _exists,
    GET_DATA: _data,
    GET_CHILDREN: _children,
    GET_CHILDREN2: _children_and_stat,
    GET_ACL: _acl,
    GET_ALL_CHILDREN_NUMBER: _descendants,
    SYNC: _sync,
}
"""The reads of one path, by operation; they take the tree, the path and the client's identities."""


def multi_read(tree: Tree, request: bytes, client: bytes) -> bytes:
    """Answer several reads at one moment; each succeeds or fails by itself."""
    results: list[bytes] = []
    size = at = 0
    while True:
        operation, ended, _ = STEP.unpack_from(request, at)
        if ended:
            return b"".join(results) + NO_MORE_STEPS
        if operation not in (GET_DATA, GET_CHILDREN):
            raise Refused(MALFORMED)
        path, at = read_string(request, at + STEP.size)
        at += 1  # the flag for a watch, which clients never set here
        try:
            results.append(STEP.pack(operation, False, 0) + READS[operation](tree, path, client))
        except Refused as refused:
            results.append(failed_step(refused.code))
        size += len(results[-1])
        if size > MAX_MULTI_REPLY:
            raise Refused(BAD_ARGUMENTS)
