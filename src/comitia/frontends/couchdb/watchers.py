"""Wakes the feeds that wait for changes, and ends them if this member loses the majority."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from typing import Any, Final

from comitia.frontends.couchdb.hub import Hub
from comitia.wire.couchdb.errors import CouchError

CHECK_S: Final = 1.0


class Watcher:
    """The state of one feed."""

    def __init__(self) -> None:
        self.woken = asyncio.Event()
        self.ended = False

    def end(self) -> None:
        """Make the feed send its last line."""
        self.ended = True
        self.woken.set()


class Watchers:
    """All waiting feeds of a member; its length is their number."""

    def __init__(self, hub: Hub) -> None:
        self._hub = hub
        self._by_db: dict[int, dict[Watcher, None]] = {}
        self._checker: asyncio.Task[None] | None = None
        hub.machine.on_events = self._changed

    def __len__(self) -> int:
        return sum(map(len, self._by_db.values()))

    @contextlib.contextmanager
    def watch(self, db: int) -> Iterator[Watcher]:
        """Wake a new watcher whenever the database `db` may have changed."""
        watcher = Watcher()
        self._by_db.setdefault(db, {})[watcher] = None
        if self._checker is None or self._checker.done():
            self._checker = asyncio.create_task(self._check(self._hub.machine.disturbances))
        try:
            yield watcher
        finally:
            del self._by_db[db][watcher]
            if not self._by_db[db]:
                del self._by_db[db]

    def _changed(self, file: str, dbs: list[Any]) -> None:
        for db in dict.fromkeys(dbs):
            for watcher in self._by_db.get(db, ()):
                watcher.woken.set()

    def wake_all(self) -> None:
        """Make every feed check its user again, and look for changes."""
        self._changed("", list(self._by_db))

    async def _check(self, disturbances: int) -> None:
        while self._by_db:
            await asyncio.sleep(CHECK_S)
            try:
                await self._hub.barrier()
            except CouchError:  # heartbeats would make clients believe that nothing changes
                self._end_all()
            if disturbances != (disturbances := self._hub.machine.disturbances):
                self.wake_all()

    def _end_all(self) -> None:
        for watchers in self._by_db.values():
            for watcher in watchers:
                watcher.end()

    def close(self) -> None:
        """End all feeds."""
        self._end_all()
        if self._checker is not None:
            self._checker.cancel()
