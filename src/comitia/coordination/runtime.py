"""The place where a session runs: its backend, and the loop that calls it.

Both are made when they are first needed, and made anew in a child process, which has a copy of its
parent's memory but none of its threads.
"""

from __future__ import annotations

import contextlib
import os
import sys
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, TypeVar

from comitia.coordination.backends.interface import LockBackend
from comitia.coordination.errors import Unreachable
from comitia.coordination.lease import with_timeout
from comitia.coordination.loop_thread import LoopThread
from comitia.coordination.shutdown import SHUTDOWN_TIMEOUT_S, register_owner, unregister_owner

R = TypeVar("R")

_inherited: list[object] = []  # of parent processes: freeing their sockets would disturb them


class SessionRuntime:
    """Runs the calls of a session until it is closed."""

    def __init__(self, make: Callable[[], LockBackend]) -> None:
        """`make` returns a backend that has not connected yet."""
        self.make = make
        self._guards: dict[int, threading.RLock] = {}
        self._here: tuple[LoopThread, LockBackend] | None = None
        self.closed = False
        """Whether everything was given back for good."""
        self.ending = False
        """Whether this process is ending.  Then a loss need not end it."""
        self.held: dict[Any, int] = {}
        """The locks that this process holds, and the thread of each."""

    @property
    def _guard(self) -> threading.RLock:
        """Return the guard of this process: in the parent, a thread may have held the parent's
        guard at the fork.

        A signal handler may interrupt this, and close the session.
        """
        return self._guards.setdefault(os.getpid(), threading.RLock())

    def _both(self) -> tuple[LoopThread, LockBackend]:
        here = self._here
        if here is not None and here[0].process == os.getpid():
            return here
        with self._guard:
            if self.closed:
                raise RuntimeError("this session was closed")
            if self._here is not None and self._here[0].process != os.getpid():
                _inherited.append(self._here)
                self._here = None
            if self._here is None:
                self._here = LoopThread(), self.make()
                register_owner(self)
            return self._here

    @property
    def home(self) -> LoopThread:
        """Return the loop of this process."""
        return self._both()[0]

    @property
    def backend(self) -> LockBackend:
        """Return the backend that keeps the locks; call it only in the loop."""
        return self._both()[1]

    def run(self, coroutine: Coroutine[Any, Any, R]) -> Future[R]:
        """Run `coroutine` in the loop."""
        return self._home_of(coroutine).run(coroutine)

    def wait(self, coroutine: Coroutine[Any, Any, R]) -> R:
        """Run `coroutine` in the loop, and return its result."""
        return self._home_of(coroutine).wait(coroutine)

    def _home_of(self, coroutine: Coroutine[Any, Any, Any]) -> LoopThread:
        try:
            return self.home
        except BaseException:
            coroutine.close()
            raise

    def close(self) -> None:
        """Give everything back."""
        with self._guard:
            here, self._here, self.closed = self._here, None, True
        unregister_owner(self)
        if here is None:
            return
        home, backend = here
        if home.process != os.getpid():
            _inherited.append(here)
            return
        with contextlib.suppress(Unreachable, TimeoutError):  # their time to live ends the locks
            home.run(with_timeout(backend.close(), SHUTDOWN_TIMEOUT_S)).result()
        home.close()

    def end(self) -> None:
        """Give everything back, because this process ends."""
        self.ending = True
        self.close()

    @property
    def is_at_work(self) -> bool:
        """Return whether a thread other than this one works under a lock."""
        others = sys._current_frames().keys() - {threading.get_ident()}
        return any(thread in others for thread in list(self.held.values()))

    def will(self) -> Callable[[], object] | None:
        """Return an object that gives everything back after this process, if another one can."""
        return None if self._here is None else self._here[1].will()
