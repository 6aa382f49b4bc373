"""Where a session lives: a thread with a loop of its own, for callers of both kinds.

So a lock is renewed while its holder computes or blocks its own loop, and one implementation serves
threads, asyncio and notebooks.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import CancelledError, Future
from queue import SimpleQueue
from ssl import SSLContext
from typing import Any, TypeVar

from comitia.coordination.lease import cancel_and_wait
from comitia.node.transport.dialer import Dialer

R = TypeVar("R")


class DialerLoop(asyncio.SelectorEventLoop):
    """Connects to hosts by name as members do: see `comitia.node.transport.dialer`.

    Third-party clients run here, which would otherwise stay with the first address of a name.
    """

    def __init__(self) -> None:
        super().__init__()
        self._dialler = Dialer()

    async def create_connection(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], Any],
        host: str | None = None,
        port: int | None = None,
        *,
        ssl: SSLContext | None = None,
        **rest: Any,
    ) -> tuple[asyncio.Transport, Any]:
        """Open a connection; `asyncio.open_connection`, among others, calls this."""
        if host is None or port is None or rest:
            rest |= {"host": host, "port": port}
            return await super().create_connection(protocol_factory, ssl=ssl, **rest)
        return await self._dialler.open(protocol_factory, host, port, ssl)


class LoopThread:
    """A loop that runs in a thread until `close`."""

    def __init__(self) -> None:
        self.process = os.getpid()
        """The process that runs the thread; a forked child has a copy of this object without it."""
        self.loop = DialerLoop()
        self._closing = False  # callers look at this last: `close` ends the calls that came before
        self._thread = threading.Thread(
            target=self.loop.run_forever, name="comitia session", daemon=True
        )
        self._thread.start()

    def run(self, coroutine: Coroutine[Any, Any, R]) -> Future[R]:
        """Run `coroutine` here."""
        running = asyncio.run_coroutine_threadsafe(coroutine, self.loop)
        if self._closing:
            running.cancel()
        return running

    def wait(self, coroutine: Coroutine[Any, Any, R]) -> R:
        """Run `coroutine` here, and return its result.

        A signal handler may raise during the wait.  In `Future.result` this could leave a lock
        locked, for which this loop would then wait, and renew nothing any more.
        """
        begun: list[asyncio.Task[R]] = []
        told: SimpleQueue[asyncio.Task[R]] = SimpleQueue()

        def over(task: asyncio.Task[R]) -> None:
            if not task.cancelled():
                task.exception()  # a caller that has left does not collect the result
            told.put(task)

        def begin() -> None:
            begun.append(self.loop.create_task(coroutine))
            begun[0].add_done_callback(over)

        try:
            self.loop.call_soon_threadsafe(begin)
            if self._closing:
                raise CancelledError
            task = told.get()
        except BaseException:
            with contextlib.suppress(RuntimeError):  # a signal handler has closed the session
                self.loop.call_soon_threadsafe(lambda: [task.cancel() for task in begun])
            raise
        if task.cancelled():
            raise CancelledError
        return task.result()

    async def _settle(self) -> None:
        while tasks := asyncio.all_tasks() - {asyncio.current_task()}:  # some tasks begin others
            await asyncio.gather(*map(cancel_and_wait, tasks))

    def close(self) -> None:
        """End everything that runs here."""
        self._closing = True
        asyncio.run_coroutine_threadsafe(self._settle(), self.loop).result(5)
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join(5)
        self.loop.close()
