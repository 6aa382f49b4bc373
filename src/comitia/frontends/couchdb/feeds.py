"""The `_changes` feed: normal, as a long poll, or continuous."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any, Final

import msgspec

from comitia.engine.couchdb import messages as m
from comitia.frontends.couchdb.call import UNLIMITED, Call
from comitia.frontends.couchdb.settings import is_count
from comitia.frontends.couchdb.watchers import Watcher
from comitia.service.http import Chunks, HttpResponse, gathered
from comitia.wire.couchdb.documents import DESIGN, USERS
from comitia.wire.couchdb.errors import CouchError, bad_request, not_implemented
from comitia.wire.couchdb.json_text import to_json

DEFAULT_MS: Final = 60_000
MIN_HEARTBEAT_MS: Final = 10
MAX_WAIT_MS: Final = 86_400_000


async def changes(call: Call) -> HttpResponse:
    """Report the changes of a database."""
    body = await call.json(dict, if_empty=b"{}") if call.request.method == "POST" else {}
    feed = Feed(call, body)
    chunks = feed.chunks()
    await anext(chunks)  # an error of the first page becomes the status
    return HttpResponse(200, chunks if feed.waits else await gathered(chunks))


def _parse_since(call: Call) -> int | None:
    """Return the last change that the client has, or None for "now".

    A sequence of another database, or from before a restore, starts the feed from its beginning.
    """
    text = call.parameters.get("since", "0").strip('"')
    if text == "now":
        return None
    number, _, epoch = text.partition("-")
    if not is_count(number):
        raise bad_request("Malformed sequence supplied in 'since' parameter.")
    return int(number) if epoch == call.database.rules.epoch else 0


def _parse_filter(call: Call, body: dict[str, Any]) -> m.Filter:
    match call.parameters.get("filter", "").split("/"):
        case [""]:
            return m.Filter()
        case ["_doc_ids"]:
            ids = body.get("doc_ids", call.json_parameter("doc_ids"))
            if not isinstance(ids, list) or not all(isinstance(id, str) for id in ids):
                raise bad_request("`doc_ids` filter parameter is not a list of doc ids.")
            return m.Filter(ids=ids)
        case ["_selector"]:
            if "selector" not in body:
                raise bad_request("Selector must be specified in POST payload")
            return m.Filter(selector=to_json(body["selector"]))
        case ["_design"]:
            return m.Filter(prefix=DESIGN)
        case ["_view"]:
            raise not_implemented("there are no views: filter with a selector or a function")
        case [design, function]:
            security = msgspec.Raw(call.database.rules.security)
            request = {"query": call.parameters, "userCtx": call.user_context, "secObj": security}
            return m.Filter(design=DESIGN + design, function=function, request=to_json(request))
    raise bad_request("`filter` must be of the form `designname/filtername`")


class Feed:
    """One response of `_changes`."""

    def __init__(self, call: Call, body: dict[str, Any]) -> None:
        """Raises CouchError."""
        self._call, parameters = call, call.parameters
        kind = parameters.get("feed", "normal")
        if kind == "eventsource":
            raise not_implemented("feed=eventsource is left out: use feed=continuous")
        if kind not in ("normal", "longpoll", "continuous", "live"):
            raise bad_request("Supported `feed` types: normal, continuous, live, longpoll")
        descending = call.flag("descending")
        self._continuous = kind in ("continuous", "live")
        self.waits = kind != "normal" and not descending
        """Whether the feed waits when it has reported all changes."""
        self._read = m.GetChanges(
            call.db,
            None if descending else _parse_since(call),
            call.count("limit", UNLIMITED),
            descending,
            parameters.get("style") == "all_docs",
            call.options() if call.flag("include_docs") else None,
            _parse_filter(call, body),
        )
        self._heartbeat = parameters.get("heartbeat", "false").lower() != "false"
        if parameters.get("heartbeat", "").lower() == "true":
            wait_ms = DEFAULT_MS
        elif self._heartbeat:  # it overrides the timeout
            wait_ms = max(call.count("heartbeat", DEFAULT_MS), MIN_HEARTBEAT_MS)
        else:
            wait_ms = call.count("timeout", DEFAULT_MS)
        self._wait_s = min(wait_ms, MAX_WAIT_MS) / 1000
        self._deadline_s = 0.0

    async def chunks(self) -> Chunks:
        """Yield nothing once the first page is read, and then the body."""
        call, separator = self._call, b""
        # The watcher exists before the first read, so no change falls between reading and waiting.
        with call.service.watchers.watch(call.db) as watcher:
            if self.waits:
                call.request.on_disconnect = call.request.on_shutdown = watcher.end
            page = await self._next_page(watcher)
            self.waits &= self._continuous or not page.rows
            yield b""
            if not self._continuous:
                yield b'{"results":[\n'
            self._restart_timer()
            while True:
                if page.rows and self._continuous:
                    yield b"\n".join(page.rows) + b"\n"
                    self._restart_timer()
                elif page.rows:
                    yield separator + b",\n".join(page.rows)
                    separator, self.waits = b",\n", False
                if not self._read.limit or (page.pending == 0 and not self.waits):
                    break
                if page.pending == 0:
                    while (timed_out := await self._wait(watcher)) and self._heartbeat:
                        yield b"\n"
                        self._restart_timer()
                    if timed_out or watcher.ended:
                        break
                try:
                    page = await self._next_page(watcher)
                except CouchError as error:
                    # A client that is up to date learns the cause from its next request.  For any
                    # other, an orderly end would mean that it has all changes.
                    if page.pending != 0 or error.status == 500:
                        raise
                    break
        last_seq = f"{self._read.since}-{call.database.rules.epoch}"
        end = to_json({"last_seq": last_seq, "pending": page.pending}) + b"\n"
        yield end if self._continuous else b"\n],\n" + end[1:]

    async def _next_page(self, watcher: Watcher) -> m.ChangesPage:
        call = self._call
        watcher.woken.clear()
        page = m.ChangesPage(*await call.hub.ask(self._read))
        # This follows the read, so that nothing written after a revocation reaches the user.
        caller = await call.service.logins.refreshed(call.caller)
        caller.check_login(await call.hub.settings())
        caller.check_member(database := await call.hub.database(call.database.name))
        if database.name == USERS:
            caller.check_admin(database)
        self._read.since = page.last_seq
        self._read.limit -= len(page.rows)
        return page

    def _restart_timer(self) -> None:
        self._deadline_s = asyncio.get_running_loop().time() + self._wait_s

    async def _wait(self, watcher: Watcher) -> bool:
        """Wait until the watcher is woken, and return whether the time has run out first."""
        if watcher.ended:
            return False
        if asyncio.get_running_loop().time() < self._deadline_s:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(self._deadline_s):
                    await watcher.woken.wait()
                return False
        return True
