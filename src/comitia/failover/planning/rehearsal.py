"""The rehearsal of a failover: what would happen if the primary died now."""

from __future__ import annotations

import msgspec

from comitia.failover.planning.changes import Changes


class Rehearsal(msgspec.Struct, frozen=True, kw_only=True):
    """The failover that the controllers would perform now."""

    candidate: str = ""
    """The server that they would promote; empty if there is none."""
    followers: tuple[str, ...] = ()
    """The servers that could replicate from it."""
    obstacles: tuple[str, ...] = ()
    """What would keep writes from resuming.  Each one deserves an alarm."""
    remarks: tuple[str, ...] = ()
    """Limits that the operator has chosen, and why other servers are left out."""


def rehearse(now: Changes) -> Rehearsal:
    """Return what would happen if the primary died now."""
    candidates = [name for name in now.candidates() if name != now.topology.primary]
    if not candidates:
        return Rehearsal(obstacles=("no replica may be promoted",))
    return Rehearsal(candidate=candidates[0], followers=tuple(candidates[1:]))
