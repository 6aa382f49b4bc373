"""The page of a running cluster, for `comitia dashboard` and `comitia up`."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from secrets import token_urlsafe
from threading import Thread
from typing import Any

import msgspec
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.middleware import Middleware
from starlette.middleware.trustedhost import TrustedHostMiddleware
from starlette.requests import Request
from starlette.responses import HTMLResponse, Response, StreamingResponse
from starlette.routing import Route

from comitia import __version__, protocols
from comitia.clients.admin import credentials
from comitia.explorer.cluster_contents import contents, excerpts
from comitia.explorer.cluster_monitor import (
    POLL_INTERVAL_S,
    ClusterMonitor,
    http_addresses,
    redis_addresses,
)
from comitia.explorer.page import describe_protocol, page
from comitia.explorer.server import LOOPBACK, body, server
from comitia.node.admin.json_http import answer, deny

FaultInjector = Callable[[int], None]
"""Breaks a node, or mends it.  Raises LookupError if it cannot."""


class ContentsRequest(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """The prefix of the keys to show."""

    prefix: str = ""


class FaultRequest(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """An action on a node."""

    node: int
    what: str


class Dashboard:
    """Shows one cluster to users of this machine."""

    def __init__(
        self,
        nodes: Iterable[str],
        redis: str = "",
        chaos: Mapping[str, FaultInjector] | None = None,
    ) -> None:
        """`nodes` are HTTP addresses; `redis` is the address that serves clients, if not the
        nodes'.

        `chaos` names the actions that the page may carry out on a node; without it the page breaks
        nothing.
        """
        self.watch = ClusterMonitor(nodes)
        self._redis, self._chaos = redis, dict(chaos or {})
        self.path = f"/{token_urlsafe(12)}/" if credentials.password else "/"
        """The path of the page: nobody can guess it if other users need a password."""

    def app(self) -> Starlette:
        """Return the application, which answers only pages of this machine."""
        return Starlette(
            routes=[
                Route(self.path, self.page),
                Route(self.path + "watch", self.pictures),
                Route(self.path + "contents", self.contents, methods=["POST"]),
                Route(self.path + "act", self.act, methods=["POST"]),
            ],
            middleware=[
                Middleware(TrustedHostMiddleware, allowed_hosts=[LOOPBACK, "localhost"]),
            ],
        )

    def serve_beside(self, listener: socket.socket) -> None:
        """Watch the cluster, and answer on `listener`, in threads, as long as the process lives."""
        self.watch.start()
        running = server(self.app())
        Thread(
            target=running.run, kwargs={"sockets": [listener]}, name="dashboard", daemon=True
        ).start()

    async def page(self, request: Request) -> Response:
        """Return everything that a browser needs."""
        known = [describe_protocol(protocols.load(name)) for name in protocols.names()]
        about: dict[str, Any] = {"version": __version__, "protocols": known}
        about["chaos"] = list(self._chaos)
        return HTMLResponse(await run_in_threadpool(page, about, "cluster"))

    async def pictures(self, request: Request) -> Response:
        """Stream pictures of the present cluster."""
        now = {"cache-control": "no-cache", "x-accel-buffering": "no"}  # also through a proxy
        return StreamingResponse(self._pictures(), media_type="text/event-stream", headers=now)

    async def _pictures(self) -> AsyncIterator[bytes]:
        watch, shown = self.watch, None
        watch.watchers += 1
        watch.hurry()
        try:
            while True:
                if watch.picture is not shown:
                    shown = watch.picture
                    yield b"data: " + msgspec.json.encode(shown) + b"\n\n"
                await asyncio.sleep(POLL_INTERVAL_S / 4)
        finally:
            watch.watchers -= 1

    async def contents(self, request: Request) -> Response:
        """Return some of the keys, and the locks."""
        asked = await body(request, ContentsRequest)
        if isinstance(asked, Response):
            return asked
        picture = self.watch.picture
        addresses = [self._redis] if self._redis else redis_addresses(picture)
        found = await contents(addresses, asked.prefix, self.watch.asks)
        stores = [each.name for each in picture.services if "keys" in each.figures]
        if others := [name for name in stores if name != "redis"]:
            if not addresses:
                found.error = ""  # the Redis ports are off
            nodes = http_addresses(picture)
            found.services = await run_in_threadpool(excerpts, nodes, others, asked.prefix)
        return answer(found)

    async def act(self, request: Request) -> Response:
        """Break a node, if that is allowed."""
        asked = await body(request, FaultRequest)
        if isinstance(asked, Response):
            return asked
        deed = self._chaos.get(asked.what)
        if deed is None:
            return deny(403, "this page breaks nothing: comitia up --chaos")
        try:
            await run_in_threadpool(deed, asked.node)
        except LookupError:
            return deny(409, f"n{asked.node} does not run")
        self.watch.hurry()
        return answer({"done": True})
