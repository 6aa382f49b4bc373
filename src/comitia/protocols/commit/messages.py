"""Messages of two-phase, three-phase and Paxos Commit."""

from __future__ import annotations

from bisect import bisect_left

from comitia.kernel import Ballot, Message, NodeId, Record, Request

WORKING, PREPARED, PRECOMMITTED, COMMITTED, ABORTED = (
    "working",
    "prepared",
    "precommitted",
    "committed",
    "aborted",
)


class Begin(Request):
    """A client's request to commit the transaction, provided that every resource manager is able
    to.  The answer is the outcome.
    """

    token: int


class Prepare(Message):
    """Asks whether the resource manager can commit."""


class Prepared(Message):
    """A resource manager can commit, and will if it is told to."""


class Refused(Message):
    """A resource manager cannot commit: it has aborted."""


class PreCommit(Message):
    """Three-phase: all resource managers are prepared."""


class PreCommitted(Message):
    """Three-phase: the answer to PreCommit; the sender now knows that all are prepared."""


class Commit(Message):
    """The transaction is committed."""


class Abort(Message):
    """The transaction is aborted."""


class Inquire(Message):
    """A prepared resource manager without news asks for the outcome."""


class Phase1a(Message):
    """Phase 1a of Paxos Commit: a leader asks an acceptor to promise ballot `bal`, in the Paxos
    instances of all resource managers at once.
    """

    bal: Ballot


class Phase1b(Message):
    """An acceptor's promise of ballot `bal`, with its earlier votes, each as (resource manager,
    ballot, value).
    """

    bal: Ballot
    votes: tuple[tuple[NodeId, Ballot, str], ...]


class Phase2a(Message):
    """Asks an acceptor to vote for `val` in the Paxos instance of resource manager `ins`.  Only
    that resource manager proposes in ballot 0.
    """

    ins: NodeId
    bal: Ballot
    val: str


class Phase2b(Message):
    """An acceptor's vote."""

    ins: NodeId
    bal: Ballot
    val: str


# Many transactions, see `transactions.py`.


class Transaction(Record, order=True):
    """The identity and the participants of a transaction: `number` counts the transactions of
    `coordinator`.  If `acceptors` is empty it uses two-phase commit, otherwise Paxos Commit.
    """

    coordinator: NodeId
    number: int
    managers: tuple[NodeId, ...]
    acceptors: tuple[NodeId, ...] = ()

    @property
    def name(self) -> tuple[NodeId, int]:
        """The transaction's unique name: (coordinator, number)."""
        return self.coordinator, self.number

    def seat(self, role: str) -> tuple[NodeId, int, str]:
        """Return the key of `role` in this transaction: (coordinator, number, role)."""
        return self.coordinator, self.number, role


class Acknowledged(Message):
    """From a resource manager to the coordinator: the application has committed its share of the
    transaction, so the sender will not ask for the outcome again.
    """


class Of(Message):
    """An envelope that says to which transaction, `about`, a message belongs.  With a Prepare,
    `part` is the receiving resource manager's share of the transaction.
    """

    about: Transaction
    message: (
        Prepare
        | Prepared
        | Refused
        | Commit
        | Abort
        | Inquire
        | Phase1a
        | Phase1b
        | Phase2a
        | Phase2b
        | Acknowledged
    )
    part: bytes = b""


class Past(Record):
    """A report that all transactions of `coordinator` with numbers up to `upto` are over, except
    those in `open`.

    A transaction is over when it was aborted, or committed and acknowledged by every resource
    manager.  So a resource manager that has not learnt the outcome of such a transaction can
    conclude that it was aborted.
    """

    coordinator: NodeId
    upto: int
    open: tuple[int, ...]
    """The numbers of unfinished transactions, ascending."""

    def holds(self, number: int) -> bool:
        """Is this transaction over?"""
        place = bisect_left(self.open, number)
        return number <= self.upto and self.open[place : place + 1] != (number,)

    def including(self, number: int) -> Past:
        """Return a copy of this report in which transaction `number` is also marked as finished."""
        still = (*self.open, *range(self.upto + 1, number))
        return Past(
            self.coordinator, max(self.upto, number), tuple(n for n in still if n != number)
        )

    def is_later_than(self, other: Past) -> bool:
        """Does this report list more transactions as finished than `other` does?  If so it is the
        newer one, since a finished transaction stays finished.
        """
        return (self.upto, -len(self.open)) > (other.upto, -len(other.open))


class Over(Message):
    """Reports the transactions that the sender knows to be over.  A receiver that knows of more
    answers with its own report.
    """

    past: Past


class Start(Request):
    """Commit a transaction; `parts` pairs each resource manager with its share of the work.  The
    answer is the outcome.
    """

    token: int
    parts: tuple[tuple[NodeId, bytes], ...]


class Latest(Request):
    """Asks for the number of the latest transaction that this coordinator has begun."""

    token: int


class Task(Record):
    """An instruction to the application behind a resource manager: to "prepare", "commit" or
    "abort" its share of a transaction.
    """

    coordinator: NodeId
    number: int
    do: str
    part: bytes = b""

    @property
    def transaction(self) -> tuple[NodeId, int]:
        """The transaction's name."""
        return self.coordinator, self.number


class Attend(Request):
    """The application behind a resource manager asks for its next `Task`; the answer comes once
    there is one.
    """

    token: int


class Willing(Request):
    """The application reports whether it has prepared its share of a transaction, or cannot.  There
    is no answer.
    """

    coordinator: NodeId
    number: int
    willing: bool


class Finished(Request):
    """The application reports that it has committed or aborted its share of a transaction, as its
    `Task` said.  There is no answer.
    """

    coordinator: NodeId
    number: int
