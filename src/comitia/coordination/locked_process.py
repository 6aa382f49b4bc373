"""Runs a command while a lock is held, for `comitia lock run` and `comitia elect run`."""

from __future__ import annotations

import ctypes
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from comitia.coordination.locks import Block

TOKEN = "COMITIA_FENCING_TOKEN"
LOST = 75
"""The exit code that stands for a lost lock."""
GRACE_S = 0.5
"""How long a terminated command may take to clean up: others may hold the lock soon."""
POLL_S = 0.02
"""How often to check whether it has ended."""


class LockedProcess:
    """A command that ends when its lock is lost."""

    def __init__(self, command: Sequence[str]) -> None:
        self._command = command
        self._process: subprocess.Popen[bytes] | None = None
        self._guard = threading.Lock()
        self._over = False
        self._stopping: Sequence[int] = ()  # processes, or a group if negative
        self._early: list[int] = []  # signals that arrived while the command was being started
        self._ended = threading.Event()
        # With a terminal it stays in our group, or it could not read from the terminal.
        self._apart = not os.isatty(0)

    @property
    def started(self) -> bool:
        """Return whether the command was run at all."""
        return self._process is not None

    def run_under(self, lock: Block) -> int:
        """Acquire `lock`, run the command with the fencing token, and return its exit code.

        `end` must be the `on_lost` callback of `lock`.  Raises the errors of `lock` and of `run`.
        """
        with lock as held:
            return self.run({TOKEN: str(held.token)})

    def run(self, environment: dict[str, str]) -> int:
        """Run the command to its end and return its exit code, in the form of a shell.

        Raises FileNotFoundError, PermissionError.
        """
        _check(self._command[0])
        with _watchdog() as begin:
            before = {number: signal.signal(number, self._pass_on) for number in _FORWARDED_SIGNALS}
            try:
                with self._guard:
                    if self._over:
                        return LOST
                    process = self._process = begin(
                        self._command, os.environ | environment, self._apart
                    )
                for number in self._early:
                    self._pass_on(number, None)
                code = process.wait()
                for each in self._stopping:  # its child processes may take longer
                    with suppress(ChildProcessError):
                        while True:
                            os.waitpid(each, 0)
                if self._over:
                    self._ended.wait()
            finally:
                for number, handler in before.items():
                    signal.signal(number, handler)
        return code if code >= 0 else 128 - code

    def _pass_on(self, number: int, frame: FrameType | None) -> None:
        if self._process is None:
            self._early.append(number)
            return
        self._stop_all()
        if number != signal.SIGINT or self._apart:  # a terminal signals both
            self._signal(signal.Signals(number))

    def _signal(self, number: signal.Signals) -> None:
        assert self._process is not None
        with suppress(ProcessLookupError):
            if self._apart:
                os.killpg(self._process.pid, number)
            else:
                self._process.send_signal(number)

    def _stop_all(self) -> None:
        """From this moment, wait for the command's children, too: they may have to clean up."""
        assert self._process is not None
        _prctl(_ADOPT_ORPHANS, 1)
        process = self._process.pid
        known = {process, *self._stopping}
        self._stopping = [-process] if self._apart else list(set(_with_descendants(list(known))))

    def end(self) -> None:
        """The lock is lost: end the command and its child processes; called from another thread."""
        with self._guard:
            self._over = True
        if self._process is None:
            return
        self._stop_all()
        _send(self._stopping, signal.SIGTERM)
        until_s = time.monotonic() + GRACE_S
        while _send(self._stopping, 0) and time.monotonic() < until_s:
            time.sleep(POLL_S)
        _send(_with_descendants(self._stopping), signal.SIGKILL)
        self._ended.set()


def _with_descendants(processes: Sequence[int]) -> list[int]:
    """Return `processes` and all their descendants, as far as the system shows them (Linux)."""
    found = list(processes)
    for process in found:
        with suppress(OSError):
            for children in Path(f"/proc/{process}/task").glob("*/children"):
                found += map(int, children.read_text().split())
    return found


def _send(processes: Sequence[int], number: int) -> bool:
    """Signal `processes` (groups if negative); return whether any of them existed."""
    reached = False
    for process in processes:
        with suppress(ProcessLookupError, PermissionError):
            os.kill(process, number)
            reached = True
    return reached


_FORWARDED_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_ADOPT_ORPHANS = 36


def _prctl(option: int, value: int) -> None:
    """Set one of this process's options in Linux."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(option, value, 0, 0, 0)


def _check(program: str) -> None:
    """Raise FileNotFoundError or PermissionError if `program` cannot be run."""
    if shutil.which(program) is None:
        raise PermissionError if os.path.exists(program) else FileNotFoundError


_Begin = Callable[[Sequence[str], dict[str, str], bool], "subprocess.Popen[bytes]"]
_WATCH = "read target && { read _; kill -s KILL -- $target; }"
"""Reads until this process is gone."""
_COMMAND = 'read _ <"$0" && exec "$@"'
"""Starts the command once the watch knows it.  `preexec_fn` may hang in a process with threads."""


@contextmanager
def _watchdog() -> Iterator[_Begin]:
    """Yield the words that start a command, in a process group of its own or not.

    If this process dies within the block, the command is killed, with its group if it has one.
    """
    with subprocess.Popen(
        ["/bin/sh", "-c", _WATCH],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    ) as watch:
        assert watch.stdin is not None
        pipe = watch.stdin.fileno()

        def begin(
            command: Sequence[str], environment: dict[str, str], apart: bool
        ) -> subprocess.Popen[bytes]:
            reading, writing = os.pipe()
            try:
                process = subprocess.Popen(
                    ["/bin/sh", "-c", _COMMAND, f"/dev/fd/{reading}", *command],
                    env=environment,
                    process_group=0 if apart else None,
                    pass_fds=[reading],
                )
                os.write(pipe, b"%d\n" % (-process.pid if apart else process.pid))
                os.write(writing, b"\n")
            finally:
                os.close(reading)
                os.close(writing)
            return process

        yield begin
        watch.kill()  # an exception closes the pipe instead
