"""Work on files in a thread beside the event loop, which waits for it only for a moment.

A disk may neither complete an operation nor refuse it: a network volume that lost its server, a
frozen file system.  If the event loop waited for it, the node would be silent for that time, so the
loop never does.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import threading
from collections.abc import Callable
from queue import Empty, SimpleQueue
from typing import Any, Generic, TypeVar

T = TypeVar("T")

WAIT_TIMEOUT_S = 1.0
"""How long the loop waits for small and rare writes that must be on disk before it continues."""
CLOSING_S = 5.0
"""How long a stopping node waits for a disk."""
LINGER_S = 5.0
"""A thread without work ends after this time."""


class IOJob(Generic[T]):
    """Some work under way.

    After its end it refers to nothing but its result: the thread, which refers to it, may outlive
    its node.
    """

    __slots__ = ("_done", "_result", "_then", "_work", "error")

    def __init__(self, work: Callable[[], T]) -> None:
        self._work = work
        self._done = threading.Lock()
        self._done.acquire()
        self.error: BaseException | None = None
        """The exception that it raised, once it has ended."""
        self._then: Callable[[], None] | None = None

    def run(self) -> None:
        """Do the work, in the thread."""
        try:
            self._result = self._work()
        except BaseException as error:  # noqa: BLE001 - whoever waits is to hear of it
            self.error = error
        del self._work
        self._done.release()
        if (then := self._then) is not None:
            self._then = None
            then()

    def wait(self, within_s: float) -> bool:
        """Wait for the end; return whether it has come."""
        if not self._done.acquire(timeout=within_s):
            return False
        self._done.release()
        return True

    def then(self, call: Callable[[], None]) -> None:
        """Schedule `call` for the end, in the thread; if that is just over, call it at once.

        `call` may be called twice.
        """
        self._then = call
        if self.wait(0):
            self._then = None
            call()

    def result(self) -> T:
        """Return the result after the end, or raise the exception."""
        if self.error is not None:
            raise self.error
        return self._result


class IOThread:
    """A thread that does one job of work after the other; it runs while there is any."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._jobs: SimpleQueue[IOJob[Any]] = SimpleQueue()
        self._lock = threading.Lock()
        self._running = False
        self._last: IOJob[Any] | None = None
        self._late: IOJob[Any] | None = None  # the last job that was waited for, perhaps in vain

    def submit(self, work: Callable[[], T]) -> IOJob[T]:
        """Schedule `work` after all earlier pieces."""
        job = IOJob(work)
        with self._lock:
            self._last = job
            self._jobs.put(job)
            rests, self._running = not self._running, True
        if rests:
            # A daemon thread: a stopping process does not wait for a disk that hangs.
            thread = threading.Thread(target=self._run, name=self._name, daemon=True)
            try:
                thread.start()
            except RuntimeError:  # while a program ends, Python 3.12 and later start no thread
                self._run(linger_s=0)
        return job

    def run_blocking(self, work: Callable[[], T]) -> T:
        """Do `work` in the thread, and wait for it.

        Raises the exceptions of `work`, and OSError if it takes too long: then it may still be done
        later, and no other work begins before its end.
        """
        if self._late is None or self._late.wait(0):
            self._late = job = self.submit(work)
            if job.wait(WAIT_TIMEOUT_S):
                return job.result()
        raise OSError(errno.ETIMEDOUT, "the disk hangs")

    async def run_async(self, work: Callable[[], T]) -> T:
        """Do `work` in the thread while the loop goes on; return its result, or raise its
        exception.

        A cancelled call waits as well, for `CLOSING_S` at most: the caller closes the file next,
        and the file's number, which the thread still uses, could then belong to another file.
        """
        loop, ended = asyncio.get_running_loop(), asyncio.Event()

        def notify() -> None:
            if not loop.is_closed():
                loop.call_soon_threadsafe(ended.set)

        job = self.submit(work)
        job.then(notify)
        try:
            await ended.wait()
        except asyncio.CancelledError:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(ended.wait(), CLOSING_S)
            raise
        return job.result()

    def drain(self, within_s: float = WAIT_TIMEOUT_S) -> bool:
        """Wait until all work that was begun is done; return whether it is."""
        return self._last is None or self._last.wait(within_s)

    def _run(self, linger_s: float = LINGER_S) -> None:
        while True:
            try:
                job = self._jobs.get(timeout=linger_s)
            except Empty:
                with self._lock:
                    if self._jobs.empty():
                        self._running = False
                        return
            else:
                job.run()
                del job
