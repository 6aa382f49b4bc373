"""Opens TCP connections to hosts by name, without letting a slow name server block the process.

A name may resolve to several addresses, and any of them may be unreachable, such as the former
address of a machine or an IPv6 address without a route.  So the addresses are tried one after
another, a moment apart, and the first that answers is used.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable
from concurrent.futures import Future
from threading import Thread  # noqa: TID251 - the simulator's seam comes before any lookup
from typing import Any, TypeAlias, TypeVar

from comitia.system import seams

P = TypeVar("P", bound=asyncio.Protocol)

NEXT_S = 0.25
"""If an address is silent for this long, the next one is tried as well."""

AddressInfo: TypeAlias = tuple[socket.AddressFamily, socket.SocketKind, int, str, Any]
"""The result of `socket.getaddrinfo` for one address."""


class Dialer:
    """Connects to hosts, and resolves each name in a daemon thread of its own.

    A name server may take long, or never answer.  Other names are resolved meanwhile, and the
    process can exit without waiting for it.
    """

    def __init__(self) -> None:
        self._asked: dict[tuple[str, int], Future[list[AddressInfo]]] = {}

    async def open(
        self, protocol: Callable[[], P], host: str, port: int, tls: ssl.SSLContext | None
    ) -> tuple[asyncio.Transport, P]:
        """Open a connection to a port of `host` for `protocol`.

        Raises OSError, and ValueError for an invalid host name.
        """
        if seams.simulator is not None:
            return await seams.simulator.connect(protocol, host, port)
        made = await self.connect(host, port)
        try:
            return await asyncio.get_running_loop().create_connection(
                protocol, sock=made, ssl=tls, server_hostname=None if tls is None else host
            )
        except Exception:
            # Not on cancellation: the transport then shuts down and closes the socket itself, and
            # the loop would confuse it with the next socket that gets the same descriptor.
            made.close()
            raise

    async def connect(self, host: str, port: int) -> socket.socket:
        """Return a connection to a port of `host`.  Raises the exceptions of `open`."""
        found = [*await self._find(host, port)]
        trying: set[asyncio.Task[socket.socket]] = set()
        failed: BaseException | None = None
        try:
            while found or trying:
                if found:
                    trying.add(asyncio.create_task(_connected(found.pop(0))))
                done, _ = await asyncio.wait(
                    trying,
                    timeout=NEXT_S if found else None,
                    return_when=asyncio.FIRST_COMPLETED,
                )
                for task in done:
                    trying.remove(task)
                    if (failed := task.exception()) is None:
                        return task.result()
            raise failed or OSError(f"{host} has no address")
        finally:
            for task in trying:
                task.cancel()
            for late in await asyncio.gather(*trying, return_exceptions=True):
                if isinstance(late, socket.socket):
                    late.close()

    async def _find(self, host: str, port: int) -> list[AddressInfo]:
        """Resolve `host`, a name or an IP address, and return its socket addresses.

        If an earlier call has timed out and its DNS lookup is still running, wait for that lookup
        instead of starting another.
        """
        asked = self._asked.get((host, port))
        if asked is None:
            asked = self._asked[host, port] = _ask(host, port)
        try:
            return await asyncio.wrap_future(asked)
        finally:
            if asked.done():
                self._asked.pop((host, port), None)


def connect_blocking(host: str, port: int, patience_s: float | None) -> socket.socket:
    """Return a socket connected to `host` and `port`, blocking meanwhile.

    `patience_s` is the timeout for the name lookup, and for each address.  Raises the exceptions of
    `Dialer.open`.
    """
    try:
        found = _ask(host, port).result(patience_s)
    except TimeoutError as error:
        raise TimeoutError(f"the name server does not tell where {host} is") from error
    failed = OSError(f"{host} has no address")
    for one in found:
        made = _socket(one)
        try:
            made.settimeout(patience_s)
            made.connect(one[-1])
        except OSError as error:
            made.close()
            failed = error
        else:
            return made
    raise failed


def _ask(host: str, port: int) -> Future[list[AddressInfo]]:
    """Return a future for the addresses of `host`; a name is resolved in a thread, an IP address at
    once.
    """
    asked: Future[list[AddressInfo]] = Future()
    asked.set_running_or_notify_cancel()
    try:
        asked.set_result(_looked_up(host, port, socket.AI_NUMERICHOST))
    except socket.gaierror:
        Thread(target=_answer, args=(asked, host, port), name=f"finds {host}", daemon=True).start()
    return asked


def _answer(asked: Future[list[AddressInfo]], host: str, port: int) -> None:
    try:
        found = _looked_up(host, port)
    except (OSError, ValueError) as error:
        asked.set_exception(error)
    else:
        asked.set_result(found)


def _looked_up(host: str, port: int, flags: int = 0) -> list[AddressInfo]:
    return [*socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=flags)]


def _socket(found: AddressInfo) -> socket.socket:
    family, kind, number, _, _ = found
    made = socket.socket(family, kind, number)
    made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return made


async def _connected(found: AddressInfo) -> socket.socket:
    made = _socket(found)
    try:
        made.setblocking(False)
        await asyncio.get_running_loop().sock_connect(made, found[-1])
    except BaseException:
        made.close()
        raise
    return made
