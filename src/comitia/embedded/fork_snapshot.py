"""Saves a large object piece by piece in a copy of the process, while the member continues."""

from __future__ import annotations

import fcntl
import os
import struct
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress

from comitia.system.fork import forked, write
from comitia.system.io_thread import IOThread

CAN_FORK = sys.platform == "linux"
"""On other systems, some system libraries may not survive a fork."""
PIPE_BYTES = 1 << 20
_HEAD = struct.Struct("<?Q")  # whether it succeeded, and the length of the data that follow


def run_in_fork(work: Callable[[], bytes]) -> Iterator[bytes]:
    """Return the result of `work` for the present state, piece by piece.

    An empty piece means that the next is not ready yet.  Raises OSError, also half-way.
    """
    child, here = forked(lambda there: _send_result(there, work))
    if sys.platform == "linux":
        with suppress(OSError):  # a small pipe is slower
            fcntl.fcntl(here, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
    os.set_blocking(here, False)
    pieces = _pieces(child, here)
    next(pieces)  # from here on the generator cleans up, even if nobody asks for more
    return pieces


def _send_result(there: int, work: Callable[[], bytes]) -> None:
    """In the copy: send the result of `work`, or the reason for its failure."""
    try:
        done, data = True, work()
    except Exception as error:  # noqa: BLE001 - the waiting caller receives the error
        done, data = False, str(error).encode()
    write(there, _HEAD.pack(done, len(data)))
    write(there, data)


def _pieces(child: int, here: int) -> Iterator[bytes]:
    try:
        head = b""
        while len(head) < _HEAD.size:
            yield b""
            head += _read(here, _HEAD.size - len(head))
        done, left = _HEAD.unpack(head)
        told = []
        while left:
            data = _read(here, PIPE_BYTES)
            left -= len(data)
            if done:
                yield data
            else:
                told.append(data)
                yield b""
        if not done:
            raise OSError(b"".join(told).decode())
    finally:
        os.close(here)  # this ends a copy that still writes
        IOThread("copy").submit(lambda: _reap(child))


def _read(here: int, size: int) -> bytes:
    """Return the available bytes, or none if there are none yet.  Raises OSError."""
    try:
        data = os.read(here, size)
    except BlockingIOError:
        return b""
    if not data:
        raise OSError("the copy of this process, which was to write the object down, has ended")
    return data


def _reap(child: int) -> None:
    with suppress(ChildProcessError):  # the program has already waited for all of its children
        os.waitpid(child, 0)
