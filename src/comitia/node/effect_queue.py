"""Queues the effects whose state is durable, and runs them without stalling the event loop."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from typing import Any

SLICE_S = 0.01
"""How long effects may run before the event loop handles other events again."""

Effect = tuple[Callable[..., None], tuple[Any, ...]]


class EffectQueue(deque[Effect]):
    """Effects whose state is durable and that are waiting to run, in order.

    They run in time slices, because a node that catches up may deliver ten thousand values at once.
    """

    def add(self, held: list[Effect]) -> None:
        """Append the effects `held`, and start to run them unless earlier ones are waiting."""
        free = not self
        self.extend(held)
        if free:
            self.work()

    def work(self) -> None:
        """Run effects for up to `SLICE_S`, and at least one."""
        until_s = time.monotonic() + SLICE_S
        while self:
            act, arguments = self.popleft()
            act(*arguments)
            if self and time.monotonic() > until_s:
                return
