"""The reply cache of feature level 2, kept to replay old logs and to run beside old members.

At that level each session cached the replies to its latest writes.  After a reconnection, a member
could flag a write as a possible retry; if it matched a cached one, the state machine returned that
reply and executed nothing.  That loses a write if the client meant to send the same request twice,
so members no longer set the flag.  The state machine must still honor it, until the command UPGRADE
removes the cache.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import blake2b
from typing import Final

import msgspec

from comitia.machines.zookeeper.sessions import SessionRecord
from comitia.machines.zookeeper.tree import (
    ACL_CHANGED,
    CHILDREN_CHANGED,
    CREATED,
    DELETED,
    Change,
    DataTree,
    acl_of,
    stat_of,
)
from comitia.machines.zookeeper.wire_records import CZXID, MZXID, STAT

KEPT: Final = 16 << 10
"""The maximum size of a session's reply cache, in bytes."""
SHORT: Final = 160
"""A longer request is remembered by its digest."""


class StoredReply(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A cached write: its request, its reply and its changes to the tree."""

    zxid: int
    word: bytes
    request: bytes
    reply: bytes
    changes: Sequence[Change]

    def is_current(self, tree: DataTree) -> bool:
        """Return whether the znodes that this cached write changed are still as it left them."""
        last = {each[2]: each for each in self.changes if each[1] != CHILDREN_CHANGED}
        for _, kind, path, acl in last.values():
            if (node := tree.get(path)) is None:
                stands = kind == DELETED
            elif kind == ACL_CHANGED:
                stands = acl_of(node) == acl
            else:
                stands = (
                    STAT.unpack(stat_of(node))[CZXID if kind == CREATED else MZXID] == self.zxid
                )
            if not stands:
                return False
        return True


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(StoredReply).decode


def _fingerprint(request: bytes) -> bytes:
    return request if len(request) <= SHORT else blake2b(request, digest_size=16).digest()


def reopen(session: SessionRecord, seen: int) -> None:
    """Set which cached replies a session may reuse after its client has reconnected.

    `seen` is the last zxid that the client saw.  The replies to later writes may have been lost, so
    retries of those writes are answered from the cache.  If `seen` is 0, none are.
    """
    writes = session.writes
    session.seen = seen if writes and 0 < seen < _decode(writes[-1]).zxid else 0


def remember(
    session: SessionRecord,
    zxid: int,
    word: bytes,
    request: bytes,
    reply: bytes,
    changes: list[Change],
) -> None:
    """Cache a write and its reply in `session`; evict the oldest beyond `KEPT` bytes in total."""
    write = _encode((zxid, word, _fingerprint(request), reply, changes))
    if len(write) <= KEPT:
        session.writes.append(write)
        session.size += len(write)
        while session.size > KEPT:
            session.size -= len(session.writes.pop(0))


def cached_reply(
    session: SessionRecord, tree: DataTree, word: bytes, request: bytes
) -> bytes | None:
    """Return the cached reply if `request` is a retry of an earlier write; otherwise None."""
    mark = _fingerprint(request)
    for write in map(_decode, session.writes):
        if write.zxid > session.seen and (write.word, write.request) == (word, mark):
            if not write.is_current(tree):
                return None
            session.seen = write.zxid
            return write.reply
    return None
