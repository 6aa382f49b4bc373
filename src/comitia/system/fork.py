"""Computes slow results from the whole state in a fork of the process, which runs meanwhile.

The system copies a page of memory only when one of the two processes changes it, so the fork is
ready within milliseconds and shows one moment.
"""

from __future__ import annotations

import gc
import os
import warnings
from collections.abc import Callable
from typing import NoReturn

from comitia.system.io_thread import IOThread


async def compute_in_fork(work: Callable[[], bytes]) -> bytes:
    """Return the result of `work`, which reads the present state and blocks nobody.

    Raises OSError if no process can be made, or it fails.
    """
    child, here = forked(lambda there: write(there, work()))
    return await IOThread("answer of a copy").run_async(lambda: _answer_of(child, here))


def forked(work: Callable[[int], None]) -> tuple[int, int]:
    """Let `work` write to a pipe, in a copy of this process.

    Return the process id of the copy, and the end of the pipe to read from; the caller must clean
    up both.  Raises OSError if no process can be made.
    """
    here, there = os.pipe()
    try:
        with warnings.catch_warnings():
            # Threads that held a lock are missing in the copy; `work` uses none of their locks.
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
    """Run in the copy."""
    code = 1
    gc.disable()  # a collection would touch, and so copy, all memory
    try:
        # Otherwise connections, and the lock of the data folder, would live as long as this
        # process.
        _close_all_but(there)
        work(there)
        code = 0
    finally:
        os._exit(code)


def _close_all_but(kept: int) -> None:
    """Close every open file but one, without trying all possible numbers."""
    try:
        names = os.listdir("/dev/fd")
    except OSError:
        os.closerange(0, kept)
        os.closerange(kept + 1, os.sysconf("SC_OPEN_MAX"))
        return
    for fd in map(int, names):
        if fd != kept:
            os.closerange(fd, fd + 1)  # one belonged to the list, closed already


def write(there: int, data: bytes) -> None:
    """Write all of `data` to a pipe."""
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
