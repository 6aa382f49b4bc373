"""The I/O thread completes work that is submitted while the program exits."""

from __future__ import annotations

import threading

import pytest

from comitia.system.io_thread import IOThread


def test_what_is_begun_while_the_program_ends_is_done(monkeypatch: pytest.MonkeyPatch) -> None:
    """Python 3.12 and later start no thread then; a log is still closed."""

    def refuse(thread: threading.Thread) -> None:
        raise RuntimeError("can't create new thread at interpreter shutdown")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    beside = IOThread("disk")
    assert [beside.submit(lambda n=n: 2 * n).result() for n in (1, 2)] == [2, 4]
    monkeypatch.undo()
    assert beside.run_blocking(threading.current_thread) is not threading.current_thread()
    assert beside.drain()
