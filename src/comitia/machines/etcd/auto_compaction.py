"""Compacts the history if no client does.

The policy comes through the log, and the time is that of the log, so all members compact at the
same command, whatever their own settings.
"""

from __future__ import annotations

from typing import Any

import msgspec

from comitia.machines.etcd.requests import RetentionPolicy

KEPT_MS = 15 * 60_000
KEPT_REVISIONS = 10_000
"""Until the log has a policy, the history reaches back at least this long and this far, unless it
exceeds `KEPT_BYTES`.  Old logs depend on these numbers.
"""
KEPT_BYTES = 256 << 20
STEP_MS, STEP_BYTES, STEP_REVISIONS = 60_000, 16 << 20, 100
"""The distances between the revisions at which the history may be cut without a policy."""
STEPS = 16
"""A policy of time or size cuts the history in so many steps."""
REVISIONS_EVERY_MS = 5 * 60_000
"""How often a policy of revisions cuts it, as in etcd: watches have that long to catch up."""


class Retention(msgspec.Struct, array_like=True):
    """The revisions at which the history may be cut."""

    marks: list[tuple[int, int, int]] = []
    """The time, the revision, and the bytes written until then; the oldest first."""
    policy: RetentionPolicy | None = None

    def stored(self) -> Any:
        """Return this for a snapshot; without a policy, exactly as older members store it."""
        return (self.marks,) if self.policy is None else self

    def note(self, time_ms: int, revision: int, written: int) -> int:
        """Return the revision at which to compact a store that has come this far, or 0."""
        marks, policy, cut = self.marks, self.policy, 0
        if not marks:
            marks.append((time_ms, revision, written))
        elif policy is None:
            cut = self._without_policy(time_ms, revision, written)
        elif policy.size:
            if written - marks[-1][2] > policy.size // STEPS:
                marks.append((time_ms, revision, written))
            while written - marks[0][2] > policy.size:
                cut = marks.pop(0)[1]
        elif policy.age_ms:
            if time_ms - marks[-1][0] > policy.age_ms // STEPS:
                marks.append((time_ms, revision, written))
            while time_ms - marks[0][0] > policy.age_ms:
                cut = marks.pop(0)[1]
        elif policy.revisions and time_ms - marks[-1][0] >= REVISIONS_EVERY_MS:
            marks[:] = [(time_ms, revision, written)]
            cut = revision - policy.revisions
        return cut

    def _without_policy(self, time_ms: int, revision: int, written: int) -> int:
        marks = self.marks
        if written - marks[-1][2] >= STEP_BYTES or (
            time_ms - marks[-1][0] >= STEP_MS and revision - marks[-1][1] >= STEP_REVISIONS
        ):
            marks.append((time_ms, revision, written))
        cut = 0
        while written - marks[0][2] > KEPT_BYTES or (
            len(marks) > 1
            and time_ms - marks[0][0] > KEPT_MS
            and revision - marks[0][1] > KEPT_REVISIONS
        ):
            cut = marks.pop(0)[1]
        return cut
