"""Declares how the members of a cluster may differ in an option or a setting.

Operators restart members one by one, so any two values of a setting meet in some cluster.  Each
setting therefore has one of three rules, and members compare their values when they connect.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Free:
    """Members may differ: every mix of values is safe, and the cluster makes progress."""

    reason: str
    """A sentence for the manual, which says why a mix is safe."""


@dataclass(frozen=True)
class Logged:
    """The value in force is in the log; a member's own value is only a proposal."""

    reason: str
    """A sentence for the manual, which says how a value gets into the log."""


@dataclass(frozen=True)
class Equal:
    """Members must not differ: they refuse a peer that has another value."""

    reason: str
    """A sentence for the manual, which says what a mix would break."""
    change: str
    """A sentence that tells the operator how to change the value in an existing cluster."""


Uniformity = Free | Logged | Equal
