"""A protocol's TLA+ specification, and the mapping from its class to the variables there.

    SPECIFICATION = Specification(__package__, "Paxos.tla", constants, variables)

The mapping is a function of one node.  It returns the node's own entries in the variables:

    def variables(acceptor, former):
        return {"maxBal": number(acceptor.max_bal), "votes": former["votes"] | votes(acceptor)}

`comitia.tla.checking.refinement` compares every step of the class with the specification.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Set
from dataclasses import dataclass
from typing import Any, NamedTuple

from comitia.kernel.ballot import Ballot
from comitia.kernel.invariant import Addressed, Sent


class Exchange(NamedTuple):
    """The messages of one step of a node."""

    received: Addressed | None = None
    """The sender and the message that the node has handled."""
    sent: Sent = ()
    """The receivers and the messages."""
    restarted: bool = False
    """Is this the first step after a crash?"""


@dataclass(frozen=True)
class Specification:
    """A TLA+ module beside a protocol, and what its constants and variables are in the class."""

    module: str
    """A module or package whose folder contains the file."""
    file: str
    constants: Callable[[Mapping[int, Any]], Mapping[str, Any]]
    """constants(nodes): a value for each constant.  `int`, `str` and `frozenset` stand for all
    numbers, all strings and all sets: an action may choose its parameters there.

    It raises ValueError if the module does not describe these nodes.
    """
    variables: Callable[[Any, Mapping[str, Any]], Mapping[str, Any]]
    """variables(node, former): the values that `node` has after a step; a variable that is missing
    keeps its value.

    Variables are functions of the nodes, and the values are those of this node.  `former` holds the
    values before the step, which a variable needs that remembers what the class forgets.  A value
    may be several, see `Through`.
    """
    shared: frozenset[str] = frozenset()
    """The variables that are no functions of the nodes; their values are given whole."""
    spared: frozenset[str] = frozenset()
    """The faults of the simulator that the specification does not describe."""
    watch: tuple[str, ...] = ()
    """The attributes of a node that `constants` and `variables` read; a real node records only
    these.  If it is empty, the node records all of them.
    """
    past: Callable[[Mapping[int, Any]], Iterable[Any]] | None = None
    """past(nodes): for a model whose nodes do not begin empty, the states that led there, in their
    order.  The specification must allow these steps, too.
    """
    actions: Callable[[Any, Exchange, Mapping[str, Any]], Iterable[tuple[Any, ...]]] | None = None
    """actions(node, exchange, state): for a specification with messages, the actions that make up
    one step of the class, each as its name and its arguments: `("RequestVote", 1, 2)`.

    The specification takes them one by one, and `state` shows all its variables after those so far.
    So it computes the variables that the class does not have; `variables` gives the others, which
    must agree at the end.  The function may raise `Broken`.  Only the model checker supports it.
    """


class Through(tuple[Any, ...]):
    """The values that a variable takes one after the other, where one step of the class is several
    steps of the specification."""

    __slots__ = ()


def one_by_one(former: Any, new: Any) -> Through:
    """Return the values between `former` and `new`, where each step adds or removes one element.

    A set first loses elements, then grows, in their order.  A sequence loses its end, then grows.
    """
    if former == new:
        return Through()
    if isinstance(new, Set):
        lost, added = sorted(former - new), sorted(new - former)
        fewer = [former - {*lost[: count + 1]} for count in range(len(lost))]
        return Through([*fewer, *((former & new) | {*added[: n + 1]} for n in range(len(added)))])
    same = 0
    while same < min(len(former), len(new)) and former[same] == new[same]:
        same += 1
    shorter = [former[:length] for length in range(len(former) - 1, same - 1, -1)]
    return Through([*shorter, *(new[:length] for length in range(same + 1, len(new) + 1))])


def number(ballot: Ballot) -> int:
    """Return a number for `ballot`, in the order of ballots."""
    return ballot.round * 1000 + ballot.proposer


NOTHING = "\u2205"
"""The text of no value: no bytes have it."""


def text(value: bytes | None) -> str:
    """Return a value of a client as a string of the specification."""
    return NOTHING if value is None else value.decode("latin-1")
