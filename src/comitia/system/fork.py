"""Runs slow work on the whole state in a forked child process, while the parent keeps serving.

Memory is copied on write, so the child is ready within milliseconds, and sees the state as it was
at the fork.
"""

from __future__ import annotations

import gc
import os
import warnings
from collections.abc import Callable
from typing import NoReturn

from comitia.system import seams
from comitia.system.io_thread import IOThread


async def compute_in_fork(work: Callable[[], bytes]) -> bytes:
    """Run `work` in a forked child, and return its result without blocking the event loop.

    Raises OSError if the fork or the child fails.
    """
    if seams.simulator is not None:
        answer = work()  # at once, since a child sees the state as it was at the fork
        return await IOThread("answer of a copy").run_async(lambda: answer)
    child, here = forked(lambda there: write(there, work()))
    return await IOThread("answer of a copy").run_async(lambda: _answer_of(child, here))


def forked(work: Callable[[int], None]) -> tuple[int, int]:
    """Fork, and call `work` in the child with the write end of a pipe.

    Return the child's process id and the pipe's read end; the caller must reap the child and close
    the read end.  Raises OSError if the fork fails.
    """
    here, there = os.pipe()
    try:
        with warnings.catch_warnings():
            # Threads that held a lock do not exist in the child; `work` uses none of their locks.
            warnings.simplefilter("ignore", DeprecationWarning)
            child = os.fork()
    except BaseException:
        os.close(here)
        os.close(there)
        raise
    if child == 0:
        _work(there, work)
    os.close(there)
    return child, here


def _work(there: int, work: Callable[[int], None]) -> NoReturn:
    """In a forked child, call `work` with the pipe's write end `there`, and then exit."""
    code = 1
    gc.disable()  # a collection would touch, and so copy, all memory
    try:
        # Otherwise connections, and the lock of the data directory, would live as long as this
        # process.
        _close_all_but(there)
        work(there)
        code = 0
    finally:
        os._exit(code)


def _close_all_but(kept: int) -> None:
    """Close every file descriptor except `kept`, if possible without trying all numbers."""
    try:
        names = os.listdir("/dev/fd")
    except OSError:
        os.closerange(0, kept)
        os.closerange(kept + 1, os.sysconf("SC_OPEN_MAX"))
        return
    for fd in map(int, names):
        if fd != kept:
            os.closerange(fd, fd + 1)  # ignores the closed one that listed /dev/fd


def write(there: int, data: bytes) -> None:
    """Write all of `data` to the pipe with the file descriptor `there`."""
    rest = memoryview(data)
    while rest:
        rest = rest[os.write(there, rest) :]


def _answer_of(child: int, here: int) -> bytes:
    with os.fdopen(here, "rb") as pipe:
        answer = pipe.read()
    _, status = os.waitpid(child, 0)
    if status != 0:
        raise OSError(f"the copy of this process failed: {os.waitstatus_to_exitcode(status)}")
    return answer
