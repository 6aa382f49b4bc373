"""A client's session, and the writes that it remembers in case their replies were lost.

A client that connects again names the last zxid that it has seen in a reply.  So it never got the
replies to its writes with higher zxids: these writes are *open*.  If it repeats one of them, it
gets the stored reply and nothing is executed, provided that

- the effect of the write still stands,
- the client has had no other answer since it came back, from which it could know of the write, and
- the client has not repeated this write, or a later one, already.

The client then cannot tell the two requests from a single one that took long.  If it really meant a
second one, it cannot tell the result from a first request that never arrived.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import blake2b
from typing import Final

import msgspec

from comitia.machines.zookeeper.records import CZXID, MZXID, STAT
from comitia.machines.zookeeper.tree import (
    ACL_CHANGED,
    CHILDREN_CHANGED,
    CREATED,
    DELETED,
    Change,
    Tree,
    acl_of,
    stat_of,
)

KEPT: Final = 16 << 10
"""The most bytes of a session's newest writes: 50 or more small ones."""
SHORT: Final = 160
"""A longer request is remembered by its digest."""


class Write(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A write that changed the tree."""

    zxid: int
    word: bytes
    request: bytes
    reply: bytes
    changes: Sequence[Change]

    def stands(self, tree: Tree) -> bool:
        """Return whether the nodes are still as this write left them."""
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
_decode: Final = msgspec.msgpack.Decoder(Write).decode


def _digest(request: bytes) -> bytes:
    return blake2b(request, digest_size=16).digest()


class Session(msgspec.Struct, array_like=True, gc=False):
    """A session; its number is the zxid that opened it."""

    password: bytes
    timeout_ms: int
    attachment: int
    """The zxid at which its present connection took it: writes of earlier ones are refused."""
    renewal: int = 1
    serial: int = 0
    """The number of writes of the present connection: a write after a lost one is refused."""
    seen: int = 0
    """The writes above this zxid are open; 0 if none is."""
    writes: list[bytes] = []
    """Each is an encoded `Write`: one object is quicker to keep and to drop than its parts."""
    size: int = 0

    def attach(self, zxid: int, timeout_ms: int, seen: int) -> None:
        """A new connection takes the session, for a client that has seen the zxid `seen`.

        A client that has seen nothing may be a new process, which knows of no earlier write.
        """
        self.attachment, self.timeout_ms, self.serial = zxid, timeout_ms, 0
        self.seen = seen if self.writes and 0 < seen < _decode(self.writes[-1]).zxid else 0

    def remember(
        self, zxid: int, word: bytes, request: bytes, reply: bytes, changes: Sequence[Change]
    ) -> None:
        """Keep a write, and forget the oldest ones if there is no room."""
        mark = request if len(request) <= SHORT else _digest(request)
        write, writes = _encode((zxid, word, mark, reply, changes)), self.writes
        if len(write) <= KEPT:
            writes.append(write)
            size = self.size + len(write)
            while size > KEPT:
                size -= len(writes.pop(0))
            self.size = size

    def repeated(self, tree: Tree, word: bytes, request: bytes) -> bytes | None:
        """Return the reply to the open write that `request` repeats, if there is one."""
        mark = request if len(request) <= SHORT else _digest(request)
        for write in map(_decode, self.writes):
            if write.zxid > self.seen and (write.word, write.request) == (word, mark):
                if not write.stands(tree):
                    return None
                self.seen = write.zxid
                return write.reply
        return None
