"""The view of a node that status, metrics, dashboards and the explorer show."""

from __future__ import annotations

from comitia.kernel.message import Record
from comitia.kernel.request import Request


class View(Record):
    """A node's state in terms common to all protocols; made by their `status_view.py`."""

    role: str
    """The role in the paper's words: follower, candidate, leader; primary, backup; acceptor."""
    epoch: int
    """The number that grows when leadership changes: term, view, ballot round, epoch."""
    leader: int | None
    """The node that this one regards as the leader, if any."""
    last: int
    """The last slot in its log."""
    committed: int
    """The last slot it knows to be decided."""
    voters: tuple[int, ...]
    learners: tuple[int, ...] = ()
    facts: tuple[tuple[str, str], ...] = ()
    """Other facts worth showing, as (name, value)."""
    quorum: int = 0
    """The number of voters needed to decide; 0 for a majority."""
    suspects: tuple[tuple[int, str], ...] = ()
    """Members that were caught in a lie, each with a description of the lie."""
    proposer: int = 0
    """The node whose ballot has `epoch` as its round; 0 where epochs are plain numbers."""
    state: str = ""
    """The node's progress in the protocol, such as `prepared`."""


class Appearance(Record, kw_only=True):
    """The appearance of a protocol's nodes in pictures; declared in its `status_view.py`,
    beside `view`.
    """

    nodes: int = 3
    """The number of nodes that shows the protocol best."""
    epoch: str = "epoch"
    """The paper's word for `View.epoch`; empty if the protocol has none."""
    seeks: tuple[str, ...] = ()
    """The roles of nodes that try to become the leader."""
    log: str = ""
    """The attribute that holds the log, a `kernel.Log`."""
    era: tuple[str, ...] = ()
    """The field that holds an entry's epoch: a path of field names, from the outermost."""
    eras: int = 1
    """The divisor that yields the epoch where one number holds both epoch and position."""
    value: tuple[str, ...] = ("value",)
    """The field that holds an entry's value, as a path as well."""
    known: tuple[str, ...] = ()
    """Where a leader keeps how far it knows each member's log to be: an attribute that maps
    members, and the path of field names in its values.
    """
    fields: tuple[str, ...] = ()
    """Attributes worth seeing first; the page folds the others away."""
    states: tuple[str, ...] = ()
    """Values of `View.state` that a picture shows, each in a colour of its own."""
    begins: Request | None = None
    """The request to the leader that starts the protocol, where clients do not read and write."""
