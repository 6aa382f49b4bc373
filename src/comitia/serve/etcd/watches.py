"""Watches, which live on the member that their client talks to.

A watch is either *current*, and gets the events of each batch as the machine reports them, or
*behind*, and reads them from the history, a page per turn.  It falls behind if it begins in the
past, if its client does not read, or if this member installs a snapshot.  So a slow client costs no
memory, and no client misses an event without being told "compacted".

Current watches get their events in the turn that applies them.  Only a revision with more than a
page of events takes several turns, and later ones wait for it.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from operator import itemgetter
from typing import TYPE_CHECKING

from comitia.machines.etcd.errors import Refused
from comitia.machines.etcd.machine import Change
from comitia.machines.etcd.records import Record, is_deletion, key_of
from comitia.machines.etcd.store import EVERYTHING, PAGE, Event, within
from comitia.machines.etcd.users import READ
from comitia.machines.varints import delimited, number, varint
from comitia.serve.etcd.call import Call
from comitia.service.changes import Changes
from comitia.wire.protobuf import Values

if TYPE_CHECKING:
    from comitia.serve.etcd.services import Services

PROGRESS_S = 5.0
"""How often a quiet watch with `progress_notify` is told the revision."""
RESPONSE = 512 << 10
"""A response with this many bytes takes no further revision."""
WATCHES = 100_000
"""The most watches of one stream."""
NOPUT, NODELETE = 0, 1
NO_WATCH = -1
_CREATED, _CANCELED, _FRAGMENT = number(3, True), number(4, True), number(7, True)
_events = itemgetter(1)


def prefix_end(prefix: bytes) -> bytes:
    """Return the end of the range of all keys with `prefix`."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else EVERYTHING


def _event(record: Record, before: Record | None) -> bytes:
    """Return an event as a field of a response."""
    kind = b"\x08\x01" if is_deletion(record) else b""
    head = b"%b\x12%b" % (kind, varint(len(record)))
    behind = b"\x1a%b%b" % (varint(len(before)), before) if before else b""
    return b"\x5a%b%b%b%b" % (varint(len(head) + len(record) + len(behind)), head, record, behind)


class Watch:
    """One watch of a client."""

    def __init__(self, stream: Stream, id: int, request: Values, revision: int) -> None:
        self.stream, self.id = stream, id
        self.key: bytes = request.get("key") or b"\0"
        self.end: bytes = request.get("range_end", b"")
        self.next: int = request.get("start_revision") or revision + 1
        """The watch wants no event before this revision."""
        self.filters = frozenset(request.get("filters", ()))
        self.prev_kv, self.fragment = request.get("prev_kv", False), request.get("fragment", False)
        self.notify = request.get("progress_notify", False)
        self.quiet = True
        """Whether it had no event since the last regular notice of progress."""

    def wants(self, record: Record) -> bool:
        """Return whether the filters let the event pass."""
        return (NODELETE if is_deletion(record) else NOPUT) not in self.filters


class Index:
    """Finds the watches of a key with one look-up, and one for each length of prefix in use."""

    def __init__(self) -> None:
        self.all: dict[Watch, None] = {}
        self._exact: dict[bytes, dict[Watch, None]] = {}
        self._prefixed: dict[bytes, dict[Watch, None]] = {}
        self._lengths: Counter[int] = Counter()
        self._others: dict[Watch, None] = {}

    def add(self, watch: Watch) -> None:
        """Add a watch."""
        self.all[watch] = None
        if not watch.end:
            self._exact.setdefault(watch.key, {})[watch] = None
        elif watch.end == prefix_end(watch.key):
            self._prefixed.setdefault(watch.key, {})[watch] = None
            self._lengths[len(watch.key)] += 1
        else:
            self._others[watch] = None

    def discard(self, watch: Watch) -> None:
        """Remove a watch, if it is there."""
        if self.all.pop(watch, self) is self or self._others.pop(watch, self) is None:
            return
        by_key = self._prefixed if watch.end else self._exact
        del by_key[watch.key][watch]
        if not by_key[watch.key]:
            del by_key[watch.key]
        if watch.end:
            self._lengths -= Counter([len(watch.key)])

    def find(self, key: bytes) -> list[Watch]:
        """Return the watches whose range has `key`."""
        found = [*self._exact.get(key, ())]
        for length in self._lengths:
            if length <= len(key):
                found += self._prefixed.get(key[:length], ())
        if self._others:
            found += [each for each in self._others if within(key, each.key, each.end)]
        return found


class Stream:
    """The watches of one call."""

    def __init__(self, watches: Watches, call: Call) -> None:
        self.call, self._watches = call, watches
        self.watches: dict[int, Watch] = {}
        self._next_id = 0
        self._held: list[Values] | None = None
        call.on_request = self._handle
        call.last(self._close)
        if call.credentials:  # this member may not know the user, or its permissions, yet
            self._held = []
            watches.services.backend.sync(lambda _: self._release())

    def _release(self) -> None:
        held, self._held = self._held or [], None
        for request in held:
            self._handle(request)

    def _handle(self, request: Values) -> None:
        if self.call.over:
            return
        if self._held is not None:
            self._held.append(request)
        elif "create_request" in request:
            self._create(request["create_request"])
        elif "cancel_request" in request:
            if watch := self.watches.get(request["cancel_request"].get("watch_id", 0)):
                self.cancel(watch)
        elif "progress_request" in request:
            self._watches.asking[self] = None
            self._watches.tell_progress()

    def _create(self, request: Values) -> None:
        machine, id = self._watches.services.machine, request.get("watch_id", 0)
        watch = Watch(self, id, request, machine.store.revision)
        reason = ""
        try:
            if rights := machine.rights(self.call.credentials):
                rights.require(READ, watch.key, watch.end)
        except Refused as refusal:
            code = refusal.status.code.name.title().replace("_", "")
            reason = f"rpc error: code = {code} desc = {refusal.status.text}"
        if watch.end not in (b"", EVERYTHING) and watch.key >= watch.end:
            reason = reason or "mvcc: watcher range is empty"
        if id and id in self.watches:
            reason = reason or "mvcc: duplicate watch ID provided on the WatchStream"
        if len(self.watches) >= WATCHES:
            reason = reason or f"comitia: a stream has at most {WATCHES} watches"
        if reason:
            self.send(NO_WATCH, _CREATED + _CANCELED + delimited(6, reason.encode()))
            return
        if not id:
            while self._next_id in self.watches:
                self._next_id += 1
            watch.id, self._next_id = self._next_id, self._next_id + 1
        self.watches[watch.id] = watch
        self._watches.count += 1
        self.send(watch.id, _CREATED)
        self._watches.add(watch)

    def cancel(self, watch: Watch, fields: bytes = b"") -> None:
        """End one watch, and tell the client."""
        del self.watches[watch.id]
        self._watches.count -= 1
        self._watches.discard(watch)
        self.send(watch.id, _CANCELED + fields)
        self._watches.tell_progress()

    def send(self, id: int, fields: bytes = b"", revision: int = 0) -> None:
        """Send a response; its header has `revision`, or else the newest."""
        services = self._watches.services
        header = services.header(revision or services.machine.store.revision)
        self.call.send(header + number(2, id) + fields)

    def _close(self) -> None:
        for watch in self.watches.values():
            self._watches.discard(watch)
        self._watches.count -= len(self.watches)
        self.watches.clear()
        self._watches.asking.pop(self, None)


class Watches:
    """All watches of this member."""

    def __init__(self, services: Services) -> None:
        self.services = services
        self.asking: dict[Stream, None] = {}
        """The streams whose request for progress waits until their watches are current."""
        self.count = 0
        """The number of watches, for operators."""
        self.current = Index()
        self._behind: dict[Watch, None] = {}  # except those whose calls are congested
        self._waiting: dict[bytes, dict[asyncio.Future[None], None]] = {}  # see `changed`
        self._waiting_for_any: dict[asyncio.Future[None], bytes] = {}
        self._told = services.machine.store.revision  # current watches have all events up to here
        self._telling: deque[Iterator[None]] = deque()  # of batches that current watches still lack
        self._working = False
        self._noticed_s = 0.0
        self._changes = Changes(services.machine)
        self._changes.read(self._changed)

    def handle(self, call: Call, request: Values, size: int) -> None:
        """Handle a request of a stream."""
        if call.on_request is None:
            Stream(self, call)
        assert call.on_request is not None
        call.on_request(request)

    def add(self, watch: Watch) -> None:
        """Serve a new watch."""
        if watch.next > self.services.machine.store.revision:
            self.current.add(watch)
        else:
            self._fall_behind([watch])

    def discard(self, watch: Watch) -> None:
        """Forget a watch."""
        self.current.discard(watch)
        self._behind.pop(watch, None)

    def close(self) -> None:
        """Follow the machine no more."""
        self._changes.leave(self._changed)
        self._telling.clear()

    # -- current watches --

    def _changed(self, changes: Sequence[Change] | None) -> None:
        revision = self.services.machine.store.revision
        if changes is None:
            told, self._told = self._told, revision
            self._telling.clear()
            for watch in self.current.all:
                watch.next = max(watch.next, told + 1)
            self._fall_behind(list(self.current.all))
            self._wake([*self._waiting_for_any, *(f for fs in self._waiting.values() for f in fs)])
            return
        if self._waiting or self._waiting_for_any:
            self._wake_for([key for _, events in changes for key, _, _ in events])
        if not all(map(_events, changes)):
            self._work_soon()  # frees the compacted records
        if self.current.all or self._telling:
            self._telling.append(self._tell(changes, revision))
            if len(self._telling) == 1:
                self._go_on_telling()
        else:
            self._told = revision
        if self.asking:
            self.tell_progress()
        self.services.flush()

    def _go_on_telling(self) -> None:
        while self._telling:
            for _ in self._telling[0]:
                self._work_soon()
                return
            self._telling.popleft()

    def _tell(self, changes: Sequence[Change], until: int) -> Iterator[None]:
        """Tell current watches of a batch, which ends at `until`; yield to let others work."""
        found: dict[Watch, list[tuple[int, bytes]]] = {}
        large = False
        for revision, events in changes:
            if len(events) <= PAGE:
                self._find(revision, events, found)
                continue
            large = True
            for first in range(0, len(events), PAGE):
                self._find(revision, events[first : first + PAGE], found)
                yield
        sent = 0
        for watch, told in found.items():
            if watch in self.current.all and not self._send(watch, told, until):
                self._fall_behind([watch])
            if large and (sent := sent + len(told)) >= PAGE:
                sent = 0
                yield
        self._told = until
        if not all(events for _, events in changes):
            # A client that knows this revision can reconnect after the compaction.
            self._notify(lambda watch: True)

    def _find(
        self, revision: int, events: Sequence[Event], found: dict[Watch, list[tuple[int, bytes]]]
    ) -> None:
        """Add `events` to those that were `found` for each current watch."""
        for key, record, before in events:
            encoded = [b"", b""]  # without and with the previous record, for all watches
            for watch in self.current.find(key):
                if revision >= watch.next and (not watch.filters or watch.wants(record)):
                    full = watch.prev_kv
                    encoded[full] = encoded[full] or _event(record, before if full else None)
                    found.setdefault(watch, []).append((revision, encoded[full]))

    def _send(self, watch: Watch, events: list[tuple[int, bytes]], until: int) -> bool:
        """Send all `events` of `watch` up to the revision `until`; return False if its client is
        too slow for some.  The events of a revision share a response, unless it wants fragments.
        """
        stream, at, longest = watch.stream, 0, self.services.limits.request_bytes
        while at < len(events):
            if stream.call.congested:
                watch.next = events[at][0]
                return False
            parts: list[bytes] = []
            size = revision = 0
            while at < len(events) and (size < RESPONSE or events[at][0] == revision):
                revision, event = events[at]
                if watch.fragment and parts and size + len(event) > longest:
                    stream.send(watch.id, _FRAGMENT + b"".join(parts), revision)
                    parts, size = [], 0
                parts.append(event)
                size += len(event)
                at += 1
            stream.send(watch.id, b"".join(parts), until if at == len(events) else revision)
            watch.quiet = False
        watch.next = until + 1
        return True

    # -- watches that are behind --

    def _fall_behind(self, watches: Iterable[Watch]) -> None:
        for watch in watches:
            self.current.discard(watch)
            self._behind[watch] = None
        self._work_soon()

    def _work_soon(self) -> None:
        if not self._working:
            self._working = True
            asyncio.get_running_loop().call_soon(self._work)

    def _work(self) -> None:
        """Let watches catch up, and free compacted records, for about a millisecond each."""
        self._working, left = False, PAGE
        while self._behind and left > 0:
            watch = next(iter(self._behind))
            del self._behind[watch]
            left -= 1 + self._catch_up(watch, left)
        self._go_on_telling()
        if self.services.machine.store.free() or self._behind:
            self._work_soon()
        self.tell_progress()
        self.services.flush()

    def _catch_up(self, watch: Watch, most: int) -> int:
        """Send `watch` its events among about `most` records; return how many were looked at."""
        store, stream = self.services.machine.store, watch.stream
        if stream.call.congested:
            stream.call.client.blocked[stream.call] = lambda: self._fall_behind(
                [each for each in stream.watches.values() if each not in self.current.all]
            )
            return 0
        if watch.next < store.first_event:
            stream.cancel(watch, number(5, store.first_event or -1))
            return 0
        events, size, seen = [], 0, 0
        revision = max(watch.next - 1, store.floor)
        while revision < store.revision and seen < most and size < RESPONSE:
            revision += 1
            for record in store.written_at(revision):
                seen += 1
                key = key_of(record)
                if within(key, watch.key, watch.end) and watch.wants(record):
                    event = _event(record, store.at(key, revision - 1) if watch.prev_kv else None)
                    events.append((revision, event))
                    size += len(event)
        if self._send(watch, events, revision) and revision >= store.revision:
            self.current.add(watch)
        elif not stream.call.over:
            self._behind[watch] = None
        return seen + size // 1000

    # -- progress, which promises that all events up to its revision were sent --

    def _informed(self, watch: Watch) -> bool:
        # A watch that begins in the future comes from a member that is ahead of this one.
        return watch in self.current.all and watch.next <= self._told + 1

    def tell_progress(self) -> None:
        """Answer the requests for progress whose streams have caught up."""
        if self._telling:
            return
        for stream in [s for s in self.asking if all(map(self._informed, s.watches.values()))]:
            del self.asking[stream]
            stream.send(NO_WATCH)

    def look(self, now_s: float) -> None:
        """Tell quiet watches the revision, if it is time."""
        if now_s - self._noticed_s >= PROGRESS_S:
            self._noticed_s = now_s
            self._notify(lambda watch: watch.quiet)
            for watch in self.current.all:
                watch.quiet = True

    def _notify(self, chosen: Callable[[Watch], bool]) -> None:
        for watch in [each for each in self.current.all if each.notify and chosen(each)]:
            if self._informed(watch) and not watch.stream.call.congested:
                watch.stream.send(watch.id, revision=self._told)

    # -- for locks and elections --

    async def changed(self, keys: Iterable[bytes] = (), prefix: bytes | None = None) -> None:
        """Wait for the next change of one of `keys`, or of any key with `prefix`; it may also
        return without one.
        """
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        keys = set(keys)
        for key in keys:
            self._waiting.setdefault(key, {})[future] = None
        if prefix is not None:
            self._waiting_for_any[future] = prefix
        try:
            await future
        finally:
            self._waiting_for_any.pop(future, None)
            for key in keys:
                del self._waiting[key][future]
                if not self._waiting[key]:
                    del self._waiting[key]

    def _wake_for(self, keys: list[bytes]) -> None:
        self._wake([future for key in keys for future in self._waiting.get(key, ())])
        waiting = self._waiting_for_any.items()
        self._wake([f for f, prefix in waiting if any(key.startswith(prefix) for key in keys)])

    def _wake(self, futures: list[asyncio.Future[None]]) -> None:
        for future in futures:
            if not future.done():
                future.set_result(None)
