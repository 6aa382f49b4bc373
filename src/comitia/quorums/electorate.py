"""An electorate: the voters that decide by majority, also while the membership changes.

An electorate is *joint* while it has `outgoing` voters: then a decision needs a majority of
the voters and a majority of the outgoing voters, so neither can decide alone (Ongaro and
Ousterhout 2014, section 6; Shraer, Reed, Malkhi, Junqueira 2012).  A log's configuration,
which is sent in messages and stored on disk, is an electorate; `Joint` combines any two
systems in the same way, for analysis.
"""

from __future__ import annotations

from collections.abc import Callable
from collections.abc import Set as AbstractSet
from typing import Final

from comitia.kernel import NodeId, Record
from comitia.quorums.majority import reached_by_majority

UNBOUNDED: Final = 2**63 - 1
"""The progress reported for an empty group of voters, so that it never limits a joint decision."""


class Electorate(Record):
    """The members that may vote: the current voters and, during a membership change, also the
    previous ones.  Both tuples are sorted.
    """

    voters: tuple[NodeId, ...] = ()
    outgoing: tuple[NodeId, ...] = ()
    """The previous voters; empty unless the electorate is joint."""

    @property
    def joint(self) -> bool:
        return bool(self.outgoing)

    def is_voter(self, node: NodeId) -> bool:
        return node in self.voters or node in self.outgoing

    def electors(self) -> tuple[NodeId, ...]:
        """All members with a vote, ascending."""
        return tuple(sorted({*self.voters, *self.outgoing}))

    def is_quorum(self, who: AbstractSet[NodeId]) -> bool:
        """Does `who` include a majority of the voters and a majority of any outgoing voters?"""
        return all(
            2 * sum(voter in who for voter in group) > len(group)
            for group in (self.voters, self.outgoing)
            if group
        )

    def reached(self, of: Callable[[NodeId], int]) -> int:
        """Return the greatest n such that a quorum of voters has `of(voter) >= n`.  For example, if
        `of` gives each voter's last replicated slot, the result is the commit index.
        """
        incoming = reached_by_majority(self.voters, of) if self.voters else UNBOUNDED
        if not self.outgoing:
            return incoming
        return min(incoming, reached_by_majority(self.outgoing, of))
