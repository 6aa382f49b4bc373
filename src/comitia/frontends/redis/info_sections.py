"""The facts about a member for INFO, under the names that Redis tools expect."""

from __future__ import annotations

import os
import platform
import resource
import sys
import time
from collections.abc import Collection, Mapping
from typing import Final

from comitia import __version__
from comitia.frontends.redis.client_state import ClientState
from comitia.frontends.redis.commands.client import REDIS_VERSION
from comitia.frontends.redis.memory_usage import human, total_bytes, used_bytes
from comitia.frontends.redis.shared_state import ServerState
from comitia.system.memory import peak_bytes

ON_REQUEST: Final = ("Commandstats", "Latencystats")
"""Sections that a client only gets if it asks for them, or for all."""


def sections(
    connection: ClientState, wanted: Collection[str] = ()
) -> Mapping[str, Mapping[str, object]]:
    """Return all facts by section, in the order of Redis; `wanted` names some sections."""
    door = connection.door
    return {
        "Server": _server(door),
        "Clients": {
            "connected_clients": len(door.connections),
            "maxclients": door.max_clients,
            "blocked_clients": len(door.room) + len(door.pause),
            "tracking_clients": len(door.tracking),
        },
        "Memory": _memory(door),
        "Persistence": {
            "loading": int(door.loading),  # clients wait for 0
            "rdb_changes_since_last_save": 0,
            "rdb_bgsave_in_progress": 0,
            "rdb_last_save_time": int(time.time()),
            "rdb_last_bgsave_status": "ok",
            "aof_enabled": 1,
            "aof_rewrite_in_progress": 0,
            "aof_last_bgrewrite_status": "ok",
            "aof_last_write_status": "ok",
        },
        "Stats": _stats(door),
        "Replication": connection.nodes.replication(alone="replication" in wanted),
        "CPU": _cpu(),
        "Commandstats": _commands(door),
        "Latencystats": _latencies(door),
        "Errorstats": {
            f"errorstat_{code}": f"count={count}"
            for code, count in sorted(door.stats.errors.items())
        },
        "Cluster": {"cluster_enabled": 0},
        "Comitia": dict(door.backend.facts()),
        "Keyspace": dict(door.backend.stored()),
    }


def _server(door: ServerState) -> dict[str, object]:
    up_s = int(time.monotonic() - door.since_s)
    return {
        "redis_version": REDIS_VERSION,
        "comitia_version": __version__,
        "redis_mode": "standalone",
        "os": platform.platform(terse=True),
        "arch_bits": 64,
        "process_id": os.getpid(),
        "tcp_port": door.port,
        "server_time_usec": time.time_ns() // 1000,
        "uptime_in_seconds": up_s,
        "uptime_in_days": up_s // 86400,
        "executable": sys.executable,
        "config_file": "",
    }


def _memory(door: ServerState) -> dict[str, object]:
    most, policy = (0, "noeviction") if door.bounds is None else door.bounds.limit
    used, peak = used_bytes(), peak_bytes()
    peak = max(used, peak)
    sizes = {
        "used_memory": used,
        "used_memory_rss": used,
        "used_memory_peak": peak,
        "total_system_memory": total_bytes(),
        "maxmemory": most,
    }
    told: dict[str, object] = {}
    for name, size in sizes.items():
        told[name] = size
        told[f"{name}_human"] = human(size)
    return told | {
        "used_memory_peak_perc": f"{100 * used / peak:.2f}%",
        "used_memory_dataset": 0 if door.bounds is None else door.bounds.stored,
        "maxmemory_policy": policy,
        "number_of_cached_scripts": 0 if door.telling is None else door.telling.scripts,
        "mem_fragmentation_ratio": "1.00",
        "mem_allocator": "python",
    }


def _stats(door: ServerState) -> dict[str, object]:
    measures = door.stats
    return {
        "total_connections_received": door.accepted,
        "total_commands_processed": measures.total,
        "instantaneous_ops_per_sec": round(measures.rate),
        "rejected_connections": door.rejected,
        "keyspace_hits": measures.reads - measures.misses,
        "keyspace_misses": measures.misses,
        "evicted_keys": 0 if door.bounds is None else door.bounds.evicted,
        "total_error_replies": measures.errors.total(),
        **door.subscriptions.facts(),
        **door.tracking.facts(),
    }


def _cpu() -> dict[str, object]:
    own = resource.getrusage(resource.RUSAGE_SELF)
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return {
        "used_cpu_sys": f"{own.ru_stime:.6f}",
        "used_cpu_user": f"{own.ru_utime:.6f}",
        "used_cpu_sys_children": f"{children.ru_stime:.6f}",
        "used_cpu_user_children": f"{children.ru_utime:.6f}",
    }


def _commands(door: ServerState) -> dict[str, object]:
    """Return the figures of each command: calls by scripts count as well, but not their time."""
    found = {name: (each.calls, each.seconds, each.failed) for name, each in door.stats.by_name()}
    for name, calls in door.telling.calls.counts.items() if door.telling is not None else ():
        lower = name.decode("latin-1").lower()
        before = found.get(lower, (0, 0.0, 0))
        found[lower] = before[0] + calls, *before[1:]
    return {
        f"cmdstat_{name}": (
            f"calls={calls},usec={seconds * 1e6:.0f},usec_per_call={seconds * 1e6 / calls:.2f},"
            f"rejected_calls=0,failed_calls={failed}"
        )
        for name, (calls, seconds, failed) in sorted(found.items())
        if door.table.get(name.encode("latin-1")) is not None
    }


def _latencies(door: ServerState) -> dict[str, object]:
    return {
        f"latency_percentiles_usec_{name}": ",".join(
            f"p{percent:g}={figures.below_us(percent):.3f}" for percent in (50, 99, 99.9)
        )
        for name, figures in door.stats.by_name()
        if door.table.get(name.encode("latin-1")) is not None
    }
