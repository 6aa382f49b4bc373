"""The outputs of turns whose state is on disk: they are carried out in order, a slice at a time."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from typing import Any

SLICE_S = 0.01
"""How long outputs are carried out before the loop handles other events again."""

Effect = tuple[Callable[..., None], tuple[Any, ...]]


class EffectQueue(deque[Effect]):
    """The outputs of turns that the disk has, and that are still to be carried out: in order, slice
    by slice.

    A node that catches up with a log may deliver ten thousand values at once.
    """

    def add(self, held: list[Effect]) -> None:
        """Add an output; it is carried out at once if no other is waiting."""
        free = not self
        self.extend(held)
        if free:
            self.work()

    def work(self) -> None:
        """Carry out as many outputs as fit into a slice, and at least one."""
        until_s = time.monotonic() + SLICE_S
        while self:
            act, arguments = self.popleft()
            act(*arguments)
            if self and time.monotonic() > until_s:
                return
