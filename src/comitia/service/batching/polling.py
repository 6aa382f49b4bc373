"""Polls the clients' sockets until those that were just answered have sent their next commands.

Most clients send a new command as soon as they have a reply.  If the member waits a few passes of
the event loop for them, their commands share one log entry, one message per peer and one fsync.
"""

from __future__ import annotations

from comitia.node.flow_control import FlowControl
from comitia.system import time

PASSES, SILENCE = 64, 8
"""The most passes of the loop in one wait, and the most in a row that bring no command."""
GATHER_S = 0.03
"""The longest wait: under a flood each pass is slow, and heartbeats are delayed meanwhile."""
MANY = 4
"""A batch of this many commands is worth a short wait."""
NAPS, NAP_S = 8, 0.0001
"""How often and how long a member sleeps after an empty pass: its clients may need the processor.

It sleeps only after writes, and only if at least half of the clients came back the last time.
"""


class ClientPolling:
    """Decides whether to poll the clients' sockets once more before proposing their commands."""

    def __init__(self, intake: FlowControl) -> None:
        self._intake = intake
        self.enabled = True
        self.wrote = False
        """Whether there were writes among the commands just answered."""
        self._passes = self._silent = self._waited = self._naps = 0
        self._until_s = 0.0  # when the current wait ends at the latest

    def continues(self, heard: bool) -> bool:
        """Return whether to poll the clients' sockets once more before proposing the queued
        commands.

        `heard` is true if messages from other members arrived in this event-loop turn.  Such
        messages may have completed earlier commands, whose clients will soon send new ones.
        """
        if not self.enabled or (not heard and not self._passes):
            return False
        waiting, awaited = self._intake.waiting, self._intake.awaited
        silent = 0 if heard else self._silent
        self._silent = 0 if waiting > self._waited else silent + 1
        self._waited = waiting
        if not self._passes:
            self._until_s = time.monotonic() + GATHER_S
        enough = self._silent > SILENCE or self._passes == PASSES
        if waiting >= awaited or enough or time.monotonic() > self._until_s:
            if self.wrote:
                self._naps = NAPS if 2 * waiting >= awaited >= MANY else 0
            self._passes, self.wrote = 0, False
            return False
        self._passes += 1
        if self._silent and self.wrote and self._naps:
            self._naps -= 1
            time.sleep(NAP_S)
        return True
