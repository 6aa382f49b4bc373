"""States, messages and requests of CASPaxos."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from collections.abc import Set as AbstractSet

from comitia.kernel import ZERO, Ballot, Message, NodeId, Record, Request

Key = bytes
Age = int

Transition = Callable[[bytes | None, bytes], tuple[bytes | None, object]]
"""The change function: (value, command) -> (new value, reply); None is "no value".  Pure."""


class State(Record):
    """The state of a register: its value, and in `marks`, for each proposer, the ballot of that
    proposer's last change that the value includes.

    A proposer that retries sees from `marks` whether an earlier attempt took effect after all.  So
    a change is applied once although it was sent twice.
    """

    value: bytes | None = None
    marks: tuple[tuple[NodeId, Ballot], ...] = ()

    def mark(self, proposer: NodeId) -> Ballot:
        """Return the ballot of the last change by `proposer` that this state descends from."""
        return next((ballot for node, ballot in self.marks if node == proposer), ZERO)

    def changed(self, value: bytes | None, proposer: NodeId, ballot: Ballot) -> State:
        """Return the state after a change by `proposer` in `ballot`."""
        others = [mark for mark in self.marks if mark[0] != proposer]
        return State(value, tuple(sorted([*others, (proposer, ballot)])))


EMPTY = State()
"""The paper's empty state, of an unwritten register and of a tombstone."""


class Register(Record):
    """An acceptor's stored state for one key: the columns of the paper's table (section 3.1)."""

    promise: Ballot = ZERO
    ballot: Ballot = ZERO
    state: State = EMPTY

    @property
    def seen(self) -> Ballot:
        """The greatest known ballot: any lower one is a conflict."""
        return max(self.promise, self.ballot)


class Configuration(Record):
    """The members of each phase, and how many of them form a quorum (section 2.3).

    Phase 1 and phase 2 differ only in the middle of a change.
    """

    version: int
    prepare: tuple[NodeId, ...]
    prepare_need: int
    accept: tuple[NodeId, ...]
    accept_need: int

    @property
    def members(self) -> tuple[NodeId, ...]:
        """All members that take part in either phase."""
        return tuple(sorted({*self.prepare, *self.accept}))

    def __iter__(self) -> Iterator[NodeId]:
        return iter(self.members)

    def is_read_quorum(self, who: AbstractSet[NodeId]) -> bool:
        return len(who & frozenset(self.prepare)) >= self.prepare_need

    def is_write_quorum(self, who: AbstractSet[NodeId]) -> bool:
        return len(who & frozenset(self.accept)) >= self.accept_need


class Change(Request):
    """Apply `command` to the value under `key`; the answer is the transition's reply."""

    token: int
    key: Key
    command: bytes


class Prepare(Message):
    """Phase 1: asks an acceptor to promise `ballot` for `key`.  `age` is the proposer's age, a
    counter by which acceptors detect messages sent before a deletion (section 3.1).
    """

    key: Key
    ballot: Ballot
    age: Age


class Promised(Message):
    """Confirmation of a prepare: `state` was accepted in ballot `accepted`, if any was."""

    key: Key
    ballot: Ballot
    accepted: Ballot
    state: State


class Accept(Message):
    """Phase 2: asks an acceptor to accept `state` in `ballot`, and also to promise ballot `next`,
    so that the proposer's next change can skip phase 1 (the one-round-trip optimisation).
    """

    key: Key
    ballot: Ballot
    state: State
    next: Ballot
    age: Age


class Accepted(Message):
    """The answer to Accept: the acceptor has accepted the state, and has promised the ballot in
    `Accept.next`.
    """

    key: Key
    ballot: Ballot


class Conflict(Message):
    """The acceptor refuses `ballot`: it knows a greater ballot, `seen`, or the message was sent
    before a deletion, and so carried an outdated age of its proposer.
    """

    key: Key
    ballot: Ballot
    seen: Ballot


Tombs = tuple[tuple[Key, Ballot], ...]
"""Keys to erase, each with the ballot in which every acceptor accepted its tombstone."""


class Invalidate(Message):
    """Asks every proposer to drop its cached state for the deleted keys in `tombs`, and to use only
    higher ballots than those of their tombstones (section 3.1, step 2b).

    `number` identifies this run of the garbage collector.
    """

    number: int
    tombs: Tombs
    version: int = -1
    """The version of the configuration that the collector knows; earlier releases omit it."""


class Invalidated(Message):
    """The answer to Invalidate: the proposer has dropped its cached state for all keys except the
    `busy` ones, for which it has a change in flight.

    `age` is the proposer's new age; its earlier messages carry a lower one.
    """

    number: int
    age: Age
    busy: tuple[Key, ...]


class RefuseYounger(Message):
    """Asks every acceptor to refuse each proposer's messages that carry a lower age than the one in
    `ages`, since they were sent before a deletion (section 3.1, step 2c).
    """

    number: int
    ages: tuple[tuple[NodeId, Age], ...]


class AgesKept(Message):
    """The answer to RefuseYounger: the acceptor has stored the ages."""

    number: int


class Erase(Message):
    """Asks every acceptor to erase each key in `tombs` that still holds the tombstone of the ballot
    given with it (section 3.1, step 2d).
    """

    number: int
    tombs: Tombs


class Erased(Message):
    """The answer to Erase: all keys are erased except those in `kept`, which were used since."""

    number: int
    kept: tuple[Key, ...]


class Fence(Message):
    """Asks an acceptor to refuse the messages of proposer `node` that carry an age below `age`.

    It is sent before `node` is removed from the cluster, in case `node` is still running.
    """

    version: int
    node: NodeId
    age: Age


class Join(Message):
    """Resets a new acceptor: it begins empty, as if it had always been down (section 2.3)."""

    version: int
    age: Age
    round: int


class Configure(Message):
    """To every proposer: from now on use `configuration`, and ballots above `round`."""

    configuration: Configuration
    round: int


class ListKeys(Message):
    """Asks for the acceptor's keys, before a rescan."""

    version: int


class Keys(Message):
    """The answer to ListKeys, split into `parts` messages: this one, number `part`, carries some of
    the acceptor's keys.
    """

    version: int
    part: int
    parts: int
    keys: tuple[Key, ...]


class Done(Message):
    """The sender has carried out the `Fence`, `Join` or `Configure` of configuration `version`.

    `round` is the sender's ballot counter; new members start their counters above it.
    """

    version: int
    step: str
    round: int
