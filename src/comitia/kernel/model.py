"""Bounded models: the small worlds of a protocol that can be explored whole.

A protocol's `models.py` holds one function per model; `PROTOCOL.models` lists them.  The parameters
of such a function, all with defaults, are the bounds that users may change:

    def agreement(acceptors: int = 3, ballots: int = 2) -> Model:
        '''Two proposers, each with its own value.'''

In a model a node takes one input per turn, timers fire whenever they are armed, messages take any
time, and clocks stand still (so leave leases to the simulator).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from comitia._deprecated.members import old_members
from comitia.kernel.invariant import Invariant
from comitia.kernel.message import Message
from comitia.kernel.node import Node, NodeId, Timer
from comitia.kernel.request import Request

Nodes = Mapping[NodeId, Any]
"""The nodes that are up, by id: the argument of the conditions in `sometimes` and `eventually`."""

Rename = Callable[[NodeId], NodeId]

Script = tuple[tuple[NodeId, Request], ...]
"""The requests of one client, each with the node that receives it.

The client sends a request once the one before it was answered or delivered.

A refused request had no effect and may be tried again at any time.
"""


class Fate(StrEnum):
    """The possible fates of a node."""

    CRASH = "crash"
    """The node starts again with its stable attributes."""
    STOP = "stop"
    """The node stops for good."""


ScriptedStep = (
    tuple[NodeId, Timer | Request | Message | type[Message] | Fate]
    | tuple[NodeId, Message | type[Message], NodeId]
)
"""One step of a run: a node and the event it receives.

The event is the name of one of the node's timers, a client's request, a message on its way to the
node, or a fate.  For a message its class is enough, with the sender where several would match.

    (1, "election"), (2, RequestVote), (1, RequestVoteResponse, 2), (1, Propose(b"x")),
    (2, Fate.CRASH)
"""


class Network(StrEnum):
    """The behaviour of the network towards messages in flight, apart from losing them."""

    SET = "set"
    """Any order, each at most once; a copy of a message that is still in flight merges with it."""
    BAG = "bag"
    """Any order, every copy at most once."""
    DUPLICATING = "duplicating"
    """Any order, any number of times, for ever."""
    FIFO = "fifo"
    """In order on every link, each at most once; a crash loses what was on the way to the node."""


@dataclass(frozen=True)
class Symmetry:
    """Nodes that are interchangeable: swapping them changes nothing that matters to the model."""

    nodes: frozenset[NodeId]
    renames: Mapping[type, Callable[[Any, Rename], Mapping[str, Any]]] = field(default_factory=dict)
    """For each class of node, message, request or invariant that mentions ids of `nodes`, a
    function that returns those attributes with the ids renamed.  `Node.id` and the two ends of a
    message need no mention.

        {Proposer: lambda p, new: {"votes": frozenset(map(new, p.votes))}}
    """


def anything(node: Any) -> bool:
    """Return True: for a model without a bound of its own, or one whose runs may end anywhere."""
    return True


@old_members("promises")
@dataclass(frozen=True)
class Model:
    """A world to explore.  Make the reachable states few: small bounds find most bugs."""

    nodes: Mapping[NodeId, Callable[[], Node]]
    """The nodes of the model, by id, each with a function that makes it as before its start."""
    clients: tuple[Script, ...] = ()
    """The clients' requests; no request is listed twice."""
    within: Callable[[Any], bool] = anything
    """The bound: a step after which `within(node)` is False is not taken.  Terms, ballots, ..."""
    network: Network = Network.SET
    lossy: bool = False
    """May messages be lost?

    If not, they may still be delayed for ever, which is equally safe except on a FIFO network.
    """
    crashes: int = 0
    """The number of crashes in all; after each the node restarts with its stable state."""
    stops: int = 0
    """The number of nodes that may stop for good."""
    invariants: tuple[Callable[[], Invariant], ...] = ()
    """Invariants that must hold besides those of the protocol."""
    sometimes: Mapping[str, Callable[[Nodes], bool]] = field(default_factory=dict)
    """Conditions that must be true in some reachable state; otherwise the model shows nothing."""
    eventually: Mapping[str, Callable[[Nodes], bool]] = field(default_factory=dict)
    """Conditions that must become true in every run where no message, timer or request is stuck."""
    prologue: tuple[ScriptedStep, ...] = ()
    """Steps that are taken before the search begins, which then explores what may follow them.

    Crashes and stops among these steps do not count against the limits.
    """
    final: bool = False
    """Does time end at the bound?

    Then fairness stops there: a timer that would lead beyond the bound need not fire, and a run may
    end there before its `eventually` conditions are true.
    """
    symmetry: Symmetry | None = None
    dead: Mapping[type, Callable[[Any], Mapping[str, Any]]] = field(default_factory=dict)
    """For a class of node, the attributes that no step of this model will read again, each with one
    value that replaces all others.  The search verifies this claim at every step.  Invariants must
    not read these attributes.
    """
    breaks: str = ""
    """For a configuration known to be wrong, the name of the check that must fail, as the report of
    a search prints it: an invariant, "eventually ..." or "sometimes ...".
    """
    leads_to: Mapping[str, tuple[Callable[[Nodes], bool], Callable[[Nodes], bool]]] = field(
        default_factory=dict
    )
    """(P, Q): in every such run, whenever P is true, Q is true at that moment or later."""
    ends: Callable[[Nodes], bool] | None = None
    """May a run end in this state, with no step left to take?  If not, the state is a deadlock.

    With None, a run may end where one of the `sometimes` conditions is true, since the model exists
    to reach them.  If `eventually` or `leads_to` are given, they judge every end themselves.
    """
