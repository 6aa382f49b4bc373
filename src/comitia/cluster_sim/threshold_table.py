"""The thresholds that seeds draw, with values so small that a light load crosses them.

A key is `module:CONSTANT`, without the leading `comitia.`.  The code must read the constant when it
runs: a default argument, or a constant that is derived from it, keeps the production value.
"""

from __future__ import annotations

PER_MEMBER: dict[str, tuple[float, ...]] = {
    # engine
    "engine.database:IDLE_READERS": (0, 1),
    # frontends
    "frontends.etcd.watch_events:MAX_RESPONSE_BYTES": (64, 1024),
    # node
    "node.storage.snapshots:SYNC_BYTES": (512, 8192),
    # service
    "service.batching.pending:MAX_BATCH": (64, 4096),
}
"""These must not influence the replicated state, so each member gets its own values."""

UNIFORM: dict[str, tuple[float, ...]] = {
    "machines.redis.databases:REMOVALS": (1, 3),
}
"""These are part of the state machines' rules or of a format, so all members share them."""
