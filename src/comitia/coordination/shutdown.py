"""Releases a process's locks when it exits, even if a signal terminates it.

A signal without a handler terminates a program without notifying Python, and other programs would
have to wait for its leases to expire.  This module therefore handles SIGTERM and SIGHUP: it
releases all locks and then lets the signal take its default effect.  It leaves other handlers
alone, whether they are installed earlier or later, in Python or in C: `atexit` covers a program
that exits by itself.

A lock must not be released while a thread still works under it.  The handler interrupts only the
main thread.  So if another thread holds a lock, the process calls `exec`, which ends all threads at
once, and the new program releases their locks.
"""

from __future__ import annotations

import atexit
import os
import pickle
import signal
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import FrameType
from typing import NoReturn, Protocol

SIGNALS = (signal.SIGTERM, signal.SIGHUP)
SHUTDOWN_TIMEOUT_S = 2.0
"""How long to try to release locks at shutdown, in case the servers do not answer."""
PIPE_BYTES = 1 << 16
"""The capacity of a pipe: a write of up to this size does not block."""

_CLEANUP_PROGRAM = (
    "import sys; sys.path[:] = {path!r}; "
    "from comitia.coordination.shutdown import run_cleanups; run_cleanups({pipe}, {number})"
)


class LockOwner(Protocol):
    """An object whose locks must be released when the process exits."""

    def end(self) -> None:
        """Release all locks."""

    @property
    def held_by_other_thread(self) -> bool:
        """Whether a live thread other than the current one holds a lock."""

    def exit_cleanup(self) -> Callable[[], object] | None:
        """Return a picklable function that releases this owner's locks, or None.

        On a fatal signal, the process may replace itself with a small cleanup program (by `exec`),
        in order to stop all its threads.  The cleanup program then calls the returned function.
        """


_owners: dict[LockOwner, None] = {}


def register_owner(owner: LockOwner) -> None:
    """Arrange for `owner.end` to be called when this process exits."""
    _owners[owner] = None
    atexit.register(owner.end)
    if (process := sys.modules.get("multiprocessing.process")) and process.parent_process():
        # Children of multiprocessing do not run the functions registered above.
        from multiprocessing.util import Finalize

        Finalize(None, owner.end, exitpriority=1)


def unregister_owner(owner: LockOwner) -> None:
    """Undo `register_owner`."""
    _owners.pop(owner, None)
    atexit.unregister(owner.end)


def install_signal_handlers() -> None:
    """Install handlers for `SIGNALS` that release all locks and then terminate the process.

    A signal that already has a handler is left alone.  Outside the main thread this does nothing,
    because Python allows only that thread to install handlers.
    """
    if threading.current_thread() is threading.main_thread():
        for number in SIGNALS:
            if signal.getsignal(number) is signal.SIG_DFL and not _is_caught(number):
                with suppress(ValueError):  # in another interpreter of this process
                    signal.signal(number, _on_signal)


def _is_caught(number: int) -> bool:
    """Return whether the kernel reports a handler for the signal `number` (Linux only).

    This also finds handlers that C code such as uWSGI has installed without Python's knowledge.
    """
    with suppress(OSError):  # only Linux shows this
        for line in Path("/proc/self/status").read_text().splitlines():
            if line.startswith("SigCgt:"):
                return bool(int(line.split()[1], 16) >> (number - 1) & 1)
    return False


def _on_signal(number: int, frame: FrameType | None) -> None:
    until_s = time.monotonic() + SHUTDOWN_TIMEOUT_S
    cleanups = []
    for owner in list(_owners):
        if owner.held_by_other_thread:
            cleanups.append(owner.exit_cleanup())
        elif time.monotonic() < until_s:
            owner.end()
    signal.signal(number, signal.SIG_DFL)
    if any(cleanups):
        _exec_cleanup([cleanup for cleanup in cleanups if cleanup], number)
    _die(number)


def _die(number: int) -> NoReturn:
    signal.raise_signal(number)
    os._exit(128 + number)  # the first process of a container survives the signal


def _exec_cleanup(cleanups: list[Callable[[], object]], number: int) -> None:
    """Use `exec` to start a program that runs `cleanups` and then dies of the signal `number`.

    This returns only if `exec` is impossible.  The pickled `cleanups` may contain passwords, so
    they are passed through a pipe and not on the command line.
    """
    data = pickle.dumps(cleanups)
    if not sys.executable or len(data) > PIPE_BYTES:
        return
    reading, writing = os.pipe()
    os.write(writing, data)
    os.close(writing)
    os.set_inheritable(reading, True)
    program = _CLEANUP_PROGRAM.format(path=sys.path, pipe=reading, number=number)
    with suppress(OSError):
        os.execv(sys.executable, [sys.executable, "-c", program])


def run_cleanups(pipe: int, number: int) -> None:
    """Run the pickled cleanup functions from `pipe`, then terminate with the signal `number`.

    A process that gets a fatal signal may replace itself (by `exec`) with a small program that
    releases its locks.  This is the main function of that program.
    """
    with os.fdopen(pipe, "rb") as file:
        cleanups = pickle.load(file)  # noqa: S301 - from this very process
    working = [threading.Thread(target=cleanup, daemon=True) for cleanup in cleanups]
    for thread in working:
        thread.start()
    until_s = time.monotonic() + SHUTDOWN_TIMEOUT_S
    for thread in working:
        thread.join(max(0, until_s - time.monotonic()))
    _die(number)


def _after_fork() -> None:
    """In a forked child, restore the default signal handlers and forget the parent's locks."""
    _owners.clear()
    for number in SIGNALS:
        if signal.getsignal(number) is _on_signal:
            signal.signal(number, signal.SIG_DFL)


os.register_at_fork(after_in_child=_after_fork)
