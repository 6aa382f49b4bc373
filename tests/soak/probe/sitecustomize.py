"""Lets a soak test measure a process from inside.  Python imports this file at its start.

Resident memory hides a leak for as long as the allocators have free space, and the log's growth
hides the rest.  So the probe empties the log and the bounded caches, and then asks the allocators
what is in use.  It collects no garbage that the process would not soon collect by itself.
"""

import asyncio
import ctypes
import functools
import gc
import importlib
import json
import os
import re
import socket
import sys
import threading
from collections import Counter

ENGINE_BOUNDS = [
    ("comitia.engine.couchdb.ranks", "JOURNAL_BYTES", 8000),
    ("comitia.engine.couchdb.views.definition", "CACHE_BYTES", 8000),
    ("comitia.engine.database", "IDLE_READERS", 1),
    ("comitia.engine.pages.connection", "CACHED_STATEMENTS", 8),
    ("comitia.engine.sql.pool", "MAX_IDLE_CONNECTIONS", 1),
    ("comitia.engine.sql.pool", "IDLE_CONNECTIONS", 1),
]
MEMBER_BOUNDS = [
    ("comitia.service.command_stats", "SLOW_LOG_LENGTH", 4),
    ("comitia.frontends.redis.permissions", "ACL_LOG_LENGTH", 4),
    ("comitia.frontends.couchdb.hub", "CACHED_RULES", 16),
    ("comitia.frontends.zookeeper.missed_events", "HISTORY_LENGTH", 64),
    ("comitia.frontends.sql.hrana_api", "IDLE_S", 3.0),
    ("comitia.node.admin.event_log", "MAX_EVENTS", 20),
    ("comitia.system.latency_histogram", "RECENT", 32),
    ("comitia.embedded.applied_index", "KEPT_REPLIES", 64),
    ("comitia.failover.machine", "HISTORY", 10),
]
"""A table that is still filling up looks like a leak.  These must be full after the warm-up."""
CachedFunction = type(functools.cache(id))


class MallocInfo(ctypes.Structure):
    """The result of glibc's `mallinfo2`."""

    _fields_ = [
        (name, ctypes.c_size_t)
        for name in ("arena", "ordblks", "smblks", "hblks", "hblkhd", "usmblks", "fsmblks",
                     "uordblks", "fordblks", "keepcost")
    ]  # fmt: skip


class Probe:
    def __init__(self):
        self._compaction = self._loop = None
        self._mallinfo = ctypes.CDLL(None).mallinfo2
        self._mallinfo.restype = MallocInfo

    def watch_compaction(self):
        """Learn of the member's `Compaction` when that starts."""
        from comitia.node.storage.compaction import Compaction

        start = Compaction.start

        def start_and_register(compaction):
            self._compaction, self._loop = compaction, asyncio.get_running_loop()
            start(compaction)

        Compaction.start = start_and_register

    def serve(self):
        with socket.create_server(f"\0soak-{os.getpid()}", family=socket.AF_UNIX) as listener:
            while True:
                with listener.accept()[0] as test:
                    test.sendall(json.dumps(self._measure()).encode())

    def _measure(self):
        figures = {}
        collect_garbage()  # before a snapshot freezes it
        if self._compaction is not None:
            asyncio.run_coroutine_threadsafe(self._empty_log(), self._loop).result()
            figures["snapshot_bytes"] = self._compaction.snapshot_bytes
        clear_bounded_caches()
        gc.collect()  # it empties the free lists; garbage that would stay is frozen by now
        heap = self._mallinfo()
        figures["malloc_bytes"] = heap.uordblks + heap.hblkhd
        figures["python_blocks"] = sys.getallocatedblocks()
        types = Counter(map(type, all_objects())).items()
        return figures | {"types": {f"{t.__module__}.{t.__name__}": n for t, n in types if n > 9}}

    async def _empty_log(self):
        compaction, member = self._compaction, self._compaction._local
        if member.protocol.byzantine is not None:
            return  # its replicas take their snapshots together, at each audit
        slot = member.applied
        while compaction.durable_slot < slot or compaction._storage.rewriting:
            compaction.cut_now()
            if compaction.may_begin and member.snapshot_slot < slot:
                compaction.withheld_slot = slot  # no trailing entries
                compaction.begin()
            member.wake()
            await asyncio.sleep(0.2)
        await compaction.io_thread.run_async(lambda: None)  # it deletes the older snapshots


def lower(bounds):
    for module_name, name, value in bounds:
        module = importlib.import_module(module_name)
        assert getattr(module, name) > value
        setattr(module, name, value)


def has_full_collections():
    return 0 < gc.get_threshold()[2] < 1000


def collect_garbage():
    collects_old = has_full_collections() or "comitia.system.bounded_collector" in sys.modules
    gc.collect(2 if collects_old else 1)


def all_objects():
    """Return the tracked objects; the frozen ones too, unless freezing again would keep garbage."""
    if has_full_collections():
        return gc.get_objects()
    collect_garbage()
    gc.unfreeze()
    found = gc.get_objects()
    gc.freeze()
    return found


def clear_bounded_caches():
    for each in all_objects():
        if type(each) is CachedFunction and each.cache_info().maxsize is not None:
            each.cache_clear()
    re.purge()
    sys._clear_type_cache()


if "comitia.engine.couchdb.sandbox_main" not in sys.orig_argv:
    probe = Probe()
    if {"serve", "watch", "member"} & set(sys.orig_argv):
        from comitia.system.memory_limit import share_heap

        # A member does this before its first thread.  Otherwise the probe's thread would add an
        # arena, which other threads then use, and whose free top `trim_heap` cannot return.
        share_heap()
        lower(MEMBER_BOUNDS)
        probe.watch_compaction()
    elif "comitia.engine.child" in sys.orig_argv:
        lower(ENGINE_BOUNDS)
    threading.Thread(target=probe.serve, name="probe", daemon=True).start()
