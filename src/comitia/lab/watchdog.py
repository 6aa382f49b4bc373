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

SAMPLE_S: Final = 0.05
CALL_LIMIT_S: Final = 1.0
"""The processor time of one call; a correct handler needs microseconds."""
IMPORT_LIMIT_S: Final = 10.0
MIN_SAMPLES: Final = 5
"""A call must be seen so often, since one collection of garbage can take a second too."""


class EndlessLoop(Exception):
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
    call, began_s, samples = None, 0.0, 0
    while not done.wait(SAMPLE_S):
        previous, call = call, _outermost_call(sys._current_frames()[thread], file)
        if call is None or call is not previous:
            began_s, samples = time.process_time(), 0
            continue
        samples += 1
        limit_s = IMPORT_LIMIT_S if call.f_code.co_name == "<module>" else CALL_LIMIT_S
        if samples >= MIN_SAMPLES and time.process_time() - began_s > limit_s:
            raise_in = ctypes.pythonapi.PyThreadState_SetAsyncExc
            raise_in(ctypes.c_ulong(thread), ctypes.py_object(EndlessLoop))
            call = None


def _outermost_call(innermost: FrameType, file: str) -> FrameType | None:
    frames = [each for each, _ in traceback.walk_stack(innermost)]
    return next((each for each in reversed(frames) if each.f_code.co_filename == file), None)
