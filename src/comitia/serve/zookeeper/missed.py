"""The events that a client missed while it had no connection.

A client that comes back names its watches and the last zxid that it has seen in a reply.  The Stat
of a node shows whether an ordinary watch has missed its event.  A persistent watch needs every
event, and a node may have come and gone: for these, each member keeps the latest changes.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import chain, islice, takewhile
from typing import Final

from comitia.machines.zookeeper.access import OPEN, READ, permissions
from comitia.machines.zookeeper.records import CZXID, MZXID, PZXID, STAT
from comitia.machines.zookeeper.tree import (
    CHILDREN_CHANGED,
    CREATED,
    DATA_CHANGED,
    DELETED,
    Change,
    Tree,
    acl_of,
    stat_of,
)
from comitia.serve.zookeeper.watches import CHILDREN, DATA, PERSISTENT, RECURSIVE

KEPT: Final = 65_536
"""The number of changes that a member keeps."""


class History:
    """The latest changes of the tree."""

    def __init__(self, zxid: int) -> None:
        """No change above `zxid` has happened yet."""
        self._begins = zxid
        self._changes: deque[Change] = deque(maxlen=KEPT)
        self.extend = self._changes.extend

    def reaches(self, zxid: int) -> bool:
        """Return whether all changes above `zxid` are kept."""
        return zxid >= (self._changes[0][0] if len(self._changes) == KEPT else self._begins)

    def since(self, zxid: int) -> list[Change]:
        """Return the kept changes above `zxid`, the oldest first."""
        return [*takewhile(lambda each: each[0] > zxid, reversed(self._changes))][::-1]


class Return:
    """A client that has seen the zxid `seen` sets its watches again."""

    def __init__(self, tree: Tree, history: History, seen: int, client: bytes) -> None:
        self._tree, self._history, self._seen, self._client = tree, history, seen, client

    def events(
        self, paths: Sequence[Sequence[bytes]], watch: Callable[[int, bytes], None]
    ) -> list[Change]:
        """Return the missed events in order, and `watch` by mode the paths that are still watched.

        `paths` are those of data, exist, child, persistent and recursive watches.
        """
        data, exist, child, persistent, recursive = paths
        for mode, path in [(PERSISTENT, p) for p in persistent] + [
            (RECURSIVE, p) for p in recursive
        ]:
            watch(mode, path)
        found = self._lasting(persistent, recursive)
        told = {each[:3] for each in found}
        ordinary = chain(
            self._of_existing(data, DATA, watch),
            self._of_missing(exist, watch),
            self._of_existing(child, CHILDREN, watch),
        )
        found += [each for each in dict.fromkeys(ordinary) if each[:3] not in told]
        return sorted(found, key=lambda each: each[0])

    def _stat(self, path: bytes) -> tuple[int, ...] | None:
        node = self._tree.get(path)
        return None if node is None else STAT.unpack(stat_of(node))

    def _of_existing(
        self, paths: Sequence[bytes], mode: int, watch: Callable[[int, bytes], None]
    ) -> Iterator[Change]:
        field, kind = (MZXID, DATA_CHANGED) if mode == DATA else (PZXID, CHILDREN_CHANGED)
        for path in paths:
            if (stat := self._stat(path)) is None:
                yield self._missing_since(path), DELETED, path, OPEN
            elif stat[field] > self._seen:
                yield stat[field], kind, path, OPEN
            else:
                watch(mode, path)

    def _of_missing(
        self, paths: Sequence[bytes], watch: Callable[[int, bytes], None]
    ) -> Iterator[Change]:
        created: dict[bytes, int] | None = None
        for path in paths:
            zxid = 0
            if (stat := self._stat(path)) is not None:
                zxid = stat[CZXID]
            elif self._may_have_changed(path):
                if created is None:
                    since = self._history.since(self._seen)
                    created = {each[2]: each[0] for each in since if each[1] == CREATED}
                zxid = created.get(path, 0)
            if stat is not None or zxid:
                yield zxid, CREATED, path, OPEN
            else:
                watch(DATA, path)

    def _may_have_changed(self, path: bytes) -> bool:
        """Return whether the Stat of the node, or of its nearest ancestor, shows a change."""
        if (stat := self._stat(path)) is not None:
            return max(stat[MZXID], stat[PZXID]) > self._seen
        return self._missing_since(path) > self._seen

    def _missing_since(self, path: bytes) -> int:
        """Return the latest zxid at which a node that is missing can have been deleted."""
        stat, end = self._stat(b"/"), 0
        while (end := path.find(b"/", end + 1)) > 0 and (deeper := self._stat(path[:end])):
            stat = deeper
        assert stat is not None
        return stat[PZXID]

    def _lasting(self, persistent: Sequence[bytes], recursive: Sequence[bytes]) -> list[Change]:
        exact, roots = set(filter(self._may_have_changed, persistent)), set(recursive)
        if not (exact or roots):
            return []
        if self._history.reaches(self._seen):
            changes = self._history.since(self._seen)
        else:
            below = islice(chain.from_iterable(map(self._tree.below, recursive)), KEPT)
            paths = dict.fromkeys(chain(persistent, recursive, below))
            changes = [each for path in paths for each in self._by_stat(path)]
        inside = tuple(root.rstrip(b"/") + b"/" for root in roots)
        return [
            (zxid, kind, path, acl)
            for zxid, kind, path, acl in changes
            if (kind <= CHILDREN_CHANGED and path in exact)
            or (kind < CHILDREN_CHANGED and (path in roots or path.startswith(inside)))
            if acl == OPEN or permissions(acl, self._client) & READ
        ]

    def _by_stat(self, path: bytes) -> Iterator[Change]:
        """Yield the changes of a node as far as its Stat still shows them."""
        if (node := self._tree.get(path)) is None:
            if self._may_have_changed(path):
                yield self._missing_since(path), DELETED, path, OPEN
            return
        stat = STAT.unpack(stat_of(node))
        for field, kind in (CZXID, CREATED), (MZXID, DATA_CHANGED), (PZXID, CHILDREN_CHANGED):
            if stat[field] > self._seen and (field == CZXID or stat[field] != stat[CZXID]):
                yield stat[field], kind, path, acl_of(node)
