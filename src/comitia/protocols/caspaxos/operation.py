"""A proposer's state for the changes of one key that are in flight."""

from __future__ import annotations

from comitia.kernel import ZERO, Ballot, NodeId, Record, Request
from comitia.protocols.caspaxos.messages import EMPTY, Configuration, State

WAITING, PREPARING, ACCEPTING = "waiting", "preparing", "accepting"


class Identity(Request):
    """The change x -> x, requested by this node itself.

    `collecting`: the collector requests it, and acceptors promise no ballot beyond this one.
    """

    key: bytes
    collecting: bool = False


class Claim(Request):
    """Make `configuration` the cluster's next, if its version follows the current one's."""

    configuration: Configuration


class Operation(Record):
    """A proposer's view of one key: the batch it is applying, and the requests that
    wait behind it.
    """

    batch: tuple[Request, ...] = ()
    queue: tuple[Request, ...] = ()
    phase: str = WAITING
    ballot: Ballot = ZERO
    promises: frozenset[tuple[NodeId, Ballot, State]] = frozenset()
    base: Ballot = ZERO
    """The ballot of the state that the batch was applied to."""
    state: State = EMPTY
    """The state proposed in `ballot`."""
    next: Ballot = ZERO
    """The ballot that the accept message asks acceptors to promise in advance."""
    votes: frozenset[NodeId] = frozenset()
    refusals: frozenset[NodeId] = frozenset()
    attempts: tuple[tuple[Ballot, tuple[object, ...]], ...] = ()
    """Every ballot in which this batch changed the state, each with its replies."""
    replies: tuple[object, ...] = ()
    tries: int = 0

    @property
    def collecting(self) -> bool:
        """Does the collector take part?"""
        return any(isinstance(asked, Identity) and asked.collecting for asked in self.batch)
