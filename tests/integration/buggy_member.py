"""A member with one deliberate bug, for `comitia torture` and `comitia trace check` to find.

python buggy_member.py MISTAKE serve ...
"""

from __future__ import annotations

import sys
from typing import Any

from comitia.cli import main
from comitia.frontends.etcd.watch_events import WatchIndex
from comitia.frontends.zookeeper.connection import ZooKeeperConnection
from comitia.machines.etcd import transactions
from comitia.machines.zookeeper.tree import DataTree
from comitia.protocols.raft.configuration import Configuration
from comitia.service.lease_deadlines import LeaseDeadlines

find, create = WatchIndex.find, DataTree.create


def create_twice(tree: DataTree, path: bytes, *more: Any) -> bytes:
    if path.endswith(b"/"):
        create(tree, path, *more)
    return create(tree, path, *more)


MISTAKES = {
    "one-copy-commits": (Configuration, "reached", lambda self, of: max(map(of, self.voters))),
    "sessions-end-early": (
        LeaseDeadlines,
        "_end",
        lambda self, ttl_ms: self._running_ms + ttl_ms // 50,
    ),
    "writes-count-twice": (DataTree, "create", create_twice),
    "watches-are-silent": (ZooKeeperConnection, "notify", lambda *_: None),
    "guards-always-hold": (transactions, "_compares", lambda *_: True),
    "watches-miss-a-key": (
        WatchIndex,
        "find",
        lambda self, key: [] if key == b"ledger/0/3" else find(self, key),
    ),
}

if __name__ == "__main__":
    owner, name, mistake = MISTAKES[sys.argv.pop(1)]
    assert hasattr(owner, name), f"{owner} has no {name} any more"
    setattr(owner, name, mistake)
    main(sys.argv[1:])
