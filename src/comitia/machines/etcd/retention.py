"""Compacts the history if no client does, because it lives in memory.

The decision depends only on the log, so all members take it at the same command.
"""

from __future__ import annotations

import msgspec

KEPT_MS = 15 * 60_000
KEPT_REVISIONS = 10_000
"""The history reaches back at least this long and this far, unless it exceeds `KEPT_BYTES`.

Kubernetes compacts by itself what is older than five to ten minutes.
"""
KEPT_BYTES = 256 << 20
STEP_MS, STEP_BYTES, STEP_REVISIONS = 60_000, 16 << 20, 100
"""The distances between the revisions at which the history may be cut."""


class Retention(msgspec.Struct, array_like=True):
    """The revisions at which the history may be cut."""

    marks: list[tuple[int, int, int]] = []
    """The time, the revision, and the bytes written until then; the oldest first."""

    def note(self, time_ms: int, revision: int, written: int) -> int:
        """Return the revision at which to compact a store that has come this far, or 0."""
        marks = self.marks
        if (
            not marks
            or written - marks[-1][2] >= STEP_BYTES
            or (time_ms - marks[-1][0] >= STEP_MS and revision - marks[-1][1] >= STEP_REVISIONS)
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
