"""The messages of Consus, and the requests of its clients."""

from __future__ import annotations

from comitia.kernel import Ballot, Message, NodeId, Record, Request
from comitia.protocols.commit.messages import Past

Name = tuple[NodeId, int]
"""A transaction's home, and its number there."""
Reads = tuple[tuple[bytes, int], ...]
"""Keys, each with the version that a transaction has read; a key without a write has version 0."""
Writes = tuple[tuple[bytes, bytes | None], ...]
"""Keys, each with its new value; None deletes it."""
Votes = tuple[tuple[NodeId, bool], ...]
"""Centres in ascending order, each with its vote: can it commit?"""


class Execution(Record):
    """The reads and writes of a transaction, as recorded by its home: the data centre that ran it.

    `reads` includes the keys in `writes`: a write creates the version after the one that was read.
    """

    home: NodeId
    number: int
    reads: Reads
    writes: Writes

    @property
    def name(self) -> Name:
        """The transaction's unique name: (home, number)."""
        return self.home, self.number

    def overwrites(self, other: Execution) -> bool:
        """Does this transaction write a key that `other` reads or writes?"""
        return not dict(self.writes).keys().isdisjoint(key for key, _ in other.reads)


class Vote(Message):
    """The sender's vote on a transaction; the sender, as an acceptor, has already accepted this
    vote.

    Of a commit's three wide-area message delays, the yes of the centre that ran the transaction is
    the first, and the votes of the other centres are the second.
    """

    execution: Execution
    can: bool


class Accepted(Message):
    """Phase 2b: all votes that the sender has accepted in `ballot`.  This is the third wide-area
    message delay of a commit.
    """

    execution: Execution
    ballot: Ballot
    votes: Votes


class TakeOver(Message):
    """Phase 1a of Paxos, for all votes on a transaction that has taken too long."""

    execution: Execution
    ballot: Ballot


class Promised(Message):
    """Phase 1b: the sender accepts nothing below `ballot`; it has accepted `votes` in `last`."""

    name: Name
    ballot: Ballot
    last: Ballot
    votes: Votes


class Proposal(Message):
    """Phase 2a: proposes a vote for every centre.  A centre whose vote no promise has reported gets
    a vote of no.
    """

    execution: Execution
    ballot: Ballot
    votes: Votes


class Ended(Message):
    """The outcome of a transaction, for a centre that has missed it."""

    execution: Execution
    committed: bool


class Knows(Message):
    """Lists the transactions whose outcomes the sender knows.  If `asks` is true, the receiver
    answers with its own list.
    """

    past: tuple[Past, ...]
    asks: bool


MESSAGES = (Vote, Accepted, TakeOver, Promised, Proposal, Ended, Knows)


class Look(Request):
    """Read `key` in this centre's copy, for a transaction; the answer is (version, value)."""

    token: int
    key: bytes


class Transact(Request):
    """Commit `writes` if the versions in `reads` are still current.  If the request is refused, the
    transaction was aborted.
    """

    token: int
    reads: Reads
    writes: Writes


class Get(Request):
    """A transaction that only reads `key`; the answer is its value."""

    token: int
    key: bytes
