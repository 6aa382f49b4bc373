"""ZooKeeper's tree and sessions as a state machine.

Hunt, Konar, Junqueira and Reed, "ZooKeeper: Wait-free coordination for Internet-scale systems",
2010.  Requests and replies stay in ZooKeeper's wire encoding, which the front end passes on.

| file | holds |
|---|---|
| `wire_records.py` | the numbers of operations and errors, and the fields of requests |
| `tree.py` | the nodes, and the rules for creating, changing and deleting them |
| `acl.py` | identities and access control lists |
| `writes.py`, `reads.py` | each request, from its bytes to those of its reply |
| `sessions.py` | a session |
| `legacy_reply_cache.py` | the stored replies that logs of feature level 2 need |
| `bulk_import.py` | the requests with which an import stores and checks many nodes |
| `machine.py` | the commands of the log, and snapshots |

**Left out**: quotas of subtrees, and `reconfig`.

**Differs**: the log carries requests, not their effects, and every member executes them.  A zxid
grows with cluster time instead of an epoch, so it also grows when a backup is restored.
"""
