"""Interrupts a function of the student's file that does not return."""

from __future__ import annotations

import ctypes
import sys
import threading
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from typing import Final

from comitia.kernel.error_origin import Interruption

SAMPLE_S: Final = 0.05
CALL_LIMIT_S: Final = 1.0
"""The processor time of one call; a correct handler needs microseconds."""
IMPORT_LIMIT_S: Final = 10.0
MIN_SAMPLES: Final = 5
"""A call must be seen so often, since one collection of garbage can take a second too."""


class EndlessLoop(Interruption):
    """Raised inside a call that has exceeded its time."""

    def __str__(self) -> str:
        return "the call does not return"


@contextmanager
def interrupting_loops(file: Path) -> Iterator[None]:
    """Raise EndlessLoop in this thread whenever one call into `file` runs for too long.

    A thread does this, and not an alarm signal, which Windows lacks.
    """
    done = threading.Event()
    watcher = threading.Thread(target=_watch, args=(threading.get_ident(), str(file), done))
    watcher.start()
    try:
        yield
    finally:
        done.set()
        watcher.join()


def _watch(thread: int, file: str, done: threading.Event) -> None:
    lasting: list[FrameType] = []  # the calls that every sample has shown; the last one loops
    began_s, samples = 0.0, 0
    while not done.wait(SAMPLE_S):
        calls = _calls(sys._current_frames()[thread], file)
        lasting = [call for call in lasting if call in calls]
        if not lasting:
            lasting, began_s, samples = calls, time.process_time(), 0
            continue
        samples += 1
        limit_s = IMPORT_LIMIT_S if lasting[0].f_code.co_name == "<module>" else CALL_LIMIT_S
        if samples >= MIN_SAMPLES and time.process_time() - began_s > limit_s:
            # Another thread can be sent only a class, and no instance.
            error = type(EndlessLoop.__name__, (EndlessLoop,), {"frame": lasting[-1]})
            raise_in = ctypes.pythonapi.PyThreadState_SetAsyncExc
            raise_in(ctypes.c_ulong(thread), ctypes.py_object(error))
            lasting = []


def _calls(innermost: FrameType, file: str) -> list[FrameType]:
    """Return the running calls into `file`, the outermost first."""
    frames = [each for each, _ in traceback.walk_stack(innermost)]
    return [each for each in reversed(frames) if each.f_code.co_filename == file]
