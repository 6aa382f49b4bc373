"""Keeps one batch in flight at a time while the cluster answers fast, like Nagle's algorithm.

The commands that arrive meanwhile share the next batch, and so do the next commands of the clients
that are about to be answered.  With slow disks or long links, several batches are in flight.
"""

from __future__ import annotations

import time

SOON_S = 0.002
"""A batch that is answered within this time is worth waiting for."""


class Coalescing:
    """Decides whether a member's next batch waits for the reply to the previous one."""

    def __init__(self, enabled: bool = True) -> None:
        """If the rule is not `enabled`, it only measures the latency."""
        self._enabled = enabled
        self.latency_s = SOON_S
        """The moving average of the time from sending a batch to its decision."""

    def answered(self, sent_s: float) -> None:
        """Record the decision of a batch that was sent at `sent_s`, on the monotonic clock."""
        self.latency_s += (time.monotonic() - sent_s - self.latency_s) / 8

    def answers_soon(self, sent_s: float) -> bool:
        """Return whether to wait for the batch that was sent at `sent_s`."""
        return self._enabled and self.latency_s <= SOON_S and time.monotonic() < sent_s + SOON_S
