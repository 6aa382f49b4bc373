"""Runs users' JavaScript and regular expressions in processes of their own.

Either may never end, and a regular expression would hold the engine's interpreter lock meanwhile.
"""

from __future__ import annotations

import os
import select
import socket
import struct
import subprocess
import sys
import threading
from collections.abc import Callable
from functools import cache
from importlib.util import find_spec
from multiprocessing.connection import Connection
from signal import SIGPROF
from typing import Any, Final, Literal

import msgspec

from comitia.system.memory_limit import engine_share, memory_limit
from comitia.system.watchdog import CHECK_S, Watchdog
from comitia.wire.couchdb.errors import CouchError, unavailable
from comitia.wire.couchdb.selectors import compile_selector

PROCESSES: Final = 4
PROCESS_BYTES: Final = 128 << 20
"""The memory of one process, besides that for the documents of its task."""
MAX_WAITING: Final = 16
"""Fewer than the engine's reader threads, so that reads without users' code always find one."""
LIMIT_S: Final = 1.0
"""The processor time of one call."""
SEND_S = 30
"""A process hangs if it reads nothing of a large task for this long."""


class Task(msgspec.Struct, array_like=True):
    """Some calls of one function or selector."""

    kind: Literal["select", "filter", "validate", "compile"]
    source: bytes
    """The selector, or the design document."""
    calls: list[bytes]
    """The JSON of each document for a selector, or of each list of arguments for a function."""
    db: int = 0
    """Functions of different databases share no variables."""
    path: list[str] = []
    """Where the design document has the function."""


@cache
def has_javascript() -> bool:
    """Return whether the extra `js` is installed."""
    return find_spec("quickjs") is not None


class Sandbox:
    """One process, which ends when its socket closes, or when a call takes too long."""

    def __init__(self) -> None:
        ours, theirs = socket.socketpair()
        with ours, theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", "comitia.engine.couchdb.sandbox_main"],
                stdin=theirs.fileno(),
                env={"TZ": "UTC", "PYTHONPATH": os.pathsep.join(sys.path)},
            )
            ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, struct.pack("ll", SEND_S, 0))
            self._connection = Connection(ours.detach())
        self._readable = select.poll()
        self._readable.register(self._connection, select.POLLIN)

    def run(self, task: Task) -> Any:
        """Return the process's answer.  Raises CouchError if the process has ended."""
        try:
            self._connection.send_bytes(msgspec.msgpack.encode(task))
            self._await_answer()
            return msgspec.msgpack.decode(self._connection.recv_bytes())
        except (EOFError, OSError):
            self.close()
        if self._process.returncode == -SIGPROF:
            reason = f"a function or a $regex has run for more than {LIMIT_S:g} s"
            raise CouchError(500, "timeout", reason)
        raise unavailable("the process for JavaScript and $regex has ended; try again")

    def _await_answer(self) -> None:
        """Kill the process if it stands still: its own limit counts only processor time."""
        watchdog = Watchdog(expects_heartbeats=False)
        watchdog.watch(self._process.pid)
        while not self._readable.poll(CHECK_S * 1000):
            if watchdog.check() is not None:
                self._process.kill()

    def close(self) -> None:
        """End the process."""
        self._connection.close()
        self._process.kill()
        self._process.wait()


class Sandboxes:
    """A pool of processes, which start when they are needed; any thread may use it."""

    def __init__(self) -> None:
        self._idle: list[Sandbox] = []
        self._admitted = threading.Semaphore(PROCESSES + MAX_WAITING)
        affordable = max(engine_share(memory_limit()) // PROCESS_BYTES, 1)
        self._running = threading.Semaphore(min(affordable, PROCESSES))

    def run(self, task: Task) -> list[Any]:
        """Return the result of each call.  Raises CouchError."""
        if task.kind != "select" and not has_javascript():
            raise unavailable("this member lacks JavaScript: its operator must install quickjs-ng")
        if not self._admitted.acquire(blocking=False):
            raise unavailable("too many requests wait for JavaScript or $regex; try again")
        try:
            with self._running:
                try:
                    sandbox = self._idle.pop()
                except IndexError:
                    sandbox = Sandbox()
                error, results = sandbox.run(task)
                self._idle.append(sandbox)
        finally:
            self._admitted.release()
        if error is not None:
            raise CouchError(*error)
        return list(results)

    def selector(self, selector: bytes) -> Callable[[list[bytes]], list[Any]]:
        """Return a function that tells which of some documents match.  Raises CouchError."""
        if b'"$regex"' in selector:
            self.run(Task("select", selector, []))  # refuses a bad one without documents, too
            return lambda texts: self.run(Task("select", selector, texts))
        matches = compile_selector(msgspec.json.decode(selector))
        return lambda texts: [matches(msgspec.json.decode(text)) for text in texts]

    def close(self) -> None:
        """End the idle processes."""
        while self._idle:
            self._idle.pop().close()
