"""When a process ends, its locks are released, even if a signal ends it.

A signal without a handler ends a program without any notice to Python, and others would have to
wait until the leases of its locks expire.  So such a signal is handled here: everything is given
back, and then the signal has its default effect.  Other handlers, of Python or not, are left alone,
whether they are installed earlier or later: the end of a program that ends by itself is noticed
anyway.

No program may get a lock under which another thread still works.  While the handler runs, the main
thread does nothing else, but other threads continue.  If one of them holds a lock, this process
becomes another program: this ends all threads at once, and the new program gives back their locks.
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
"""How long a signal may take to end a process whose servers do not answer."""
PIPE_BYTES = 1 << 16
"""A pipe accepts this many bytes before anybody reads."""

_CLEANUP_PROGRAM = (
    "import sys; sys.path[:] = {path!r}; "
    "from comitia.coordination.shutdown import run_cleanups; run_cleanups({pipe}, {number})"
)


class LockOwner(Protocol):
    """Holds locks for this process."""

    def end(self) -> None:
        """Give everything back."""

    @property
    def is_at_work(self) -> bool:
        """Return whether a thread other than this one works under a lock."""

    def will(self) -> Callable[[], object] | None:
        """Return an object that gives everything back after this process, if another one can."""


_owners: dict[LockOwner, None] = {}


def register_owner(holder: LockOwner) -> None:
    """Call `holder.end` when this process ends."""
    _owners[holder] = None
    atexit.register(holder.end)
    if (process := sys.modules.get("multiprocessing.process")) and process.parent_process():
        # Children of multiprocessing do not run the functions registered above.
        from multiprocessing.util import Finalize

        Finalize(None, holder.end, exitpriority=1)


def unregister_owner(holder: LockOwner) -> None:
    """`holder` has ended."""
    _owners.pop(holder, None)
    atexit.unregister(holder.end)


def install_signal_handlers() -> None:
    """Let unhandled signals end this process only after it has given back its locks.

    Python lets only the main thread install handlers; in other threads nothing changes.
    """
    if threading.current_thread() is threading.main_thread():
        for number in SIGNALS:
            if signal.getsignal(number) is signal.SIG_DFL and not _is_caught(number):
                with suppress(ValueError):  # in another interpreter of this process
                    signal.signal(number, _on_signal)


def _is_caught(number: int) -> bool:
    """Return whether code unknown to Python handles this signal, as in uWSGI."""
    with suppress(OSError):  # only Linux shows this
        for line in Path("/proc/self/status").read_text().splitlines():
            if line.startswith("SigCgt:"):
                return bool(int(line.split()[1], 16) >> (number - 1) & 1)
    return False


def _on_signal(number: int, frame: FrameType | None) -> None:
    until_s = time.monotonic() + SHUTDOWN_TIMEOUT_S
    wills = []
    for holder in list(_owners):
        if holder.is_at_work:
            wills.append(holder.will())
        elif time.monotonic() < until_s:
            holder.end()
    signal.signal(number, signal.SIG_DFL)
    if any(wills):
        _exec_cleanup([will for will in wills if will], number)
    _die(number)


def _die(number: int) -> NoReturn:
    signal.raise_signal(number)
    os._exit(128 + number)  # the first process of a container survives the signal


def _exec_cleanup(wills: list[Callable[[], object]], number: int) -> None:
    """Carry out `wills` in place of this program, if possible; they may contain passwords."""
    data = pickle.dumps(wills)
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
    """Carry out the wills of the previous program in this process, and end as it would have."""
    with os.fdopen(pipe, "rb") as file:
        wills = pickle.load(file)  # noqa: S301 - from this very process
    working = [threading.Thread(target=will, daemon=True) for will in wills]
    for thread in working:
        thread.start()
    until_s = time.monotonic() + SHUTDOWN_TIMEOUT_S
    for thread in working:
        thread.join(max(0, until_s - time.monotonic()))
    _die(number)


def _after_fork() -> None:
    """The child holds nothing: signals end it at once, until it does."""
    _owners.clear()
    for number in SIGNALS:
        if signal.getsignal(number) is _on_signal:
            signal.signal(number, signal.SIG_DFL)


os.register_at_fork(after_in_child=_after_fork)
