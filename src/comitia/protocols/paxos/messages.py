"""Messages of Synod and of Fast Paxos."""

from __future__ import annotations

from comitia.kernel import Ballot, Message, Record, Request

Value = bytes


class Decide(Request):
    """A client's request to propose `value`.  The answer is the chosen value, which may be another
    client's.

    If `value` is None, the request proposes nothing, and only waits until a value is chosen.
    """

    token: int
    value: Value | None


class Prepare(Message):
    """Phase 1(a): asks for a promise to accept nothing below `n`, and for the last
    accepted value.
    """

    n: Ballot


class Promise(Message):
    """Phase 1(b): the promise, with the value `val` last accepted, in ballot `vbal`, if any."""

    n: Ballot
    vbal: Ballot
    val: Value | None


class Accept(Message):
    """Phase 2(a): accept `v` in ballot `n`."""

    n: Ballot
    v: Value


class Accepted(Message):
    """Phase 2(b): the acceptor has accepted the value of ballot `n`."""

    n: Ballot


class Rejected(Message):
    """Ballot `n` is below the promised `max_bal`: try a greater one (section 2.5)."""

    n: Ballot
    max_bal: Ballot


class Chosen(Message):
    """`v` is chosen; a distinguished learner informs the others (section 2.3)."""

    v: Value


class Round(Record, order=True):
    """A round number of Fast Paxos.

    Each fast round is directly followed by a classic round of the same coordinator, which resolves
    a collision in the fast one.  The paper's coordinated recovery requires that no other round lies
    between the two.
    """

    count: int
    coordinator: int
    classic: bool

    @property
    def fast(self) -> bool:
        """May acceptors take the values of proposers directly in this round?"""
        return not self.classic


NO_ROUND = Round(0, 0, False)
"""A round lower than every real one."""


class Proposal(Message):
    """A proposer's value, sent to the acceptors without the coordinator."""

    v: Value


class Phase1a(Message):
    """The coordinator asks acceptors to take part in round `rnd`."""

    rnd: Round


class Phase1b(Message):
    """The sender is in round `rnd`; its last vote, if any, was for `vval` in round `vrnd`."""

    rnd: Round
    vrnd: Round
    vval: Value | None


class Phase2a(Message):
    """Vote for `cval` in round `rnd`; None is the paper's `Any`: vote for any proposer's value."""

    rnd: Round
    cval: Value | None


class Phase2b(Message):
    """A vote for `vval` in round `rnd`."""

    rnd: Round
    vval: Value
