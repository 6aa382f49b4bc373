"""How members may differ in each setting of a node, and in the software that they run on.

Protocols declare their options in `Protocol.uniformity`.  docs/member-settings.md is generated from
these declarations, and a test fails for a setting or a dependency that has none.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from comitia.kernel.uniformity import Equal, Free, Logged, Uniformity

_OWN_CLIENTS: Final = Free("It applies only to the requests that this member receives.")
_SESSIONS: Final = Free("The member that opens a session writes its timeout into the log.")
_RETENTION: Final = Logged("The leader writes its own value into the log.")
_QUOTA: Final = Free("The lowest value of any member applies, before a write reaches the log.")

COMPARED: Final[Mapping[str, Uniformity]] = {
    "cluster": Equal(
        "The name tells clusters apart.",
        "Restore a backup as a new cluster, with `comitia restore --cluster`.",
    ),
    "protocol": Equal(
        "Each protocol has its own messages and stored state.",
        "Restore a backup as a new cluster, with `comitia restore --protocol`.",
    ),
    "reads": Free("With any mix, only the clients of a member with `stale` get stale reads."),
    "timeout_ms": _OWN_CLIENTS,
    "compare_ms": Free("The value of the leader applies."),
    "store": Logged(
        "A new cluster adopts it, and a member with another value does not start. "
        "`comitia restore --store` changes it."
    ),
    "cache_mb": Free("No command's result depends on the cache."),
    "zookeeper_max_request_bytes": _OWN_CLIENTS,
    "zookeeper_reads": _OWN_CLIENTS,
    "zookeeper_min_session_timeout_ms": _SESSIONS,
    "zookeeper_max_session_timeout_ms": _SESSIONS,
    "etcd_max_request_bytes": _OWN_CLIENTS,
    "etcd_max_txn_ops": _OWN_CLIENTS,
    "etcd_auto_compaction_mode": _RETENTION,
    "etcd_auto_compaction_retention": _RETENTION,
    "etcd_quota_bytes": _QUOTA,
    "zookeeper_quota_bytes": _QUOTA,
    "sql_quota_bytes": _QUOTA,
    "couchdb_quota_bytes": _QUOTA,
    "redis_quota_bytes": _QUOTA,
    "sql_memory_bytes": Free("It fails statements at this member, before they reach the log."),
    "sql_functions": Free("One member calls a function, and the log carries the effect."),
    "tls_optional": Free("It lets a member accept peers and clients that do not encrypt."),
}
"""The settings whose values members send to each other."""

LOCAL: Final[Mapping[str, Uniformity]] = {
    **dict.fromkeys(
        ("node", "data", "keys"), Free("Each member has its own; peers refuse a duplicate.")
    ),
    **dict.fromkeys(
        ("redis", "zookeeper", "etcd", "doors", "advertise_redis", "advertise_doors"),
        Free("Every member applies the commands of all services, whichever ports it opens."),
    ),
    **dict.fromkeys(
        ("peer", "http", "advertise"), Free("A member announces its addresses to its peers.")
    ),
    "members": Logged(
        "Bootstrap waits until the initial members list the same numbers. "
        "Afterwards, `comitia members` changes them."
    ),
    "tls": Equal(
        "The directories may differ, but all members encrypt or none does.",
        "Set `tls_optional` while you change over.",
    ),
    "password_file": Free("`comitia status` warns if two members accept no password in common."),
    **dict.fromkeys(
        ("unprotected", "trace", "log", "log_level"), Free("It concerns only this process.")
    ),
}
"""The settings that are addresses, paths or diagnostics, whose values stay at their member."""

RUNTIME: Final[Mapping[str, Uniformity]] = {
    "python": Free("State machines depend neither on `hash()` nor on the sizes of objects."),
    "extension": Free("The extension in C stores what the Python code stores."),
}

NOT_INSTALLED: Final = "not installed"
"""The version that a member reports for a library that it lacks."""
LIBRARIES: Final[Mapping[str, Uniformity]] = {
    "apsw": Free("One member executes a SQL write, and the others copy the changed bytes."),
    "lupa": Free("Every version embeds Lua 5.1, which no longer changes."),
    "msgspec": Free("Every version reads the MessagePack of the others."),
    "quickjs-ng": Free(
        "CouchDB's functions run before the log. A member without the extra `js` refuses the "
        "requests that need them."
    ),
    "rocksdict": Logged(
        "A new cluster adopts `store = disk` only when no member lacks the extra `store`, and "
        "from then on a member needs it for Redis. Versions may differ: snapshots carry keys, not "
        "RocksDB's files."
    ),
}
"""The libraries that execute or store commands; members send their versions to each other."""

LOCAL_LIBRARIES: Final[Mapping[str, Uniformity]] = {
    **dict.fromkeys(
        ("cryptography", "google-crc32c", "pynacl"),
        Free("It implements a standard, and a member that needs it does not start without it."),
    ),
    "sortedcontainers": Free("Comitia defines the order of the elements."),
    **dict.fromkeys(
        (
            "anyio", "click", "h11", "hiredis", "httptools", "prometheus-client", "pymysql",
            "rich", "starlette", "structlog", "uvicorn", "uvloop",
        ),
        Free("It handles only this member's input and output."),
    ),
    **dict.fromkeys(
        (
            "aiosqlite", "distributed", "django", "etcd3gw", "highspy", "kazoo", "matplotlib",
            "numpy", "pyspark", "redis", "sqlalchemy",
        ),
        Free("Only clients and tools use it."),
    ),
}  # fmt: skip

SETTINGS: Final[Mapping[str, Uniformity]] = {**COMPARED, **LOCAL}
"""The rule of every field of `Config`, except `options`."""
