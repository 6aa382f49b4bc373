"""Fixtures of this folder."""

from __future__ import annotations

import signal
from collections.abc import Iterator

import pytest
from redis_peer import redis_server

__all__ = ["redis_server"]


@pytest.fixture(autouse=True)
def signals() -> Iterator[None]:
    """Give back the signals that a library has taken charge of, as rq and huey do.

    Else processes that later tests fork do not end by them.
    """
    before = {number: signal.getsignal(number) for number in signal.valid_signals()}
    yield
    for number, handler in before.items():
        if handler is not None and signal.getsignal(number) is not handler:
            signal.signal(number, handler)
