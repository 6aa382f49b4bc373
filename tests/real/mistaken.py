"""A member with one deliberate mistake, for `comitia torture` and `comitia trace check` to find.

python mistaken.py MISTAKE serve ...
"""

from __future__ import annotations

import sys

from comitia.cli import main
from comitia.machines.etcd import transactions
from comitia.machines.zookeeper.sessions import Session
from comitia.protocols.raft.configuration import Configuration
from comitia.serve.etcd.watches import Index
from comitia.serve.zookeeper.connection import Client
from comitia.service.leases import Deadlines

find = Index.find
MISTAKES = {
    "one-copy-commits": (Configuration, "reached", lambda self, of: max(map(of, self.voters))),
    "sessions-end-early": (Deadlines, "_end", lambda self, ttl_ms: self._running_ms + ttl_ms // 50),
    "repetitions-count": (Session, "repeated", lambda *_: None),
    "watches-are-silent": (Client, "notify", lambda *_: None),
    "guards-always-hold": (transactions, "_holds", lambda *_: True),
    "watches-miss-a-key": (
        Index,
        "find",
        lambda self, key: [] if key == b"ledger/0/3" else find(self, key),
    ),
}

if __name__ == "__main__":
    setattr(*MISTAKES[sys.argv.pop(1)])
    main(sys.argv[1:])
