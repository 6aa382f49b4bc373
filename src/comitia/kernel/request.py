"""Requests that clients, operators and the host send to a node, as values.

A request enters by `Node.on_request`.  It ends in `Out.answer` or `Out.refuse`.  If the leader or
this node fails first, it ends in neither, and its outcome is unknown.  `Propose` and `Compact` are
not answered: the client of a proposed value sees it delivered.

Protocols with other verbs (CASPaxos' change, ABD's read and write, a transaction's begin) declare
their own requests beside their messages.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from comitia.kernel.message import Record

if TYPE_CHECKING:
    from typing import dataclass_transform

    @dataclass_transform(frozen_default=True)
    class Request(Record):
        """The base of all requests to a node; `token` matches an answer to its request."""

else:

    class Request(Record, tag=True):
        """The base of all requests to a node; `token` matches an answer to its request."""


class Propose(Request):
    """Decide `value`, which must not be empty.

    The node does not answer but delivers it; it refuses only if the value is certainly not
    appended.
    """

    value: bytes


class Read(Request):
    """Ask when a read that begins now may be served.  The answer is a slot.

    A machine that has applied every value up to that slot shows a state that is linearizable for
    every read that began before this request.
    """

    token: int


class Compact(Request):
    """The machine's state after `slot` is on disk: the log up to there may be forgotten."""

    slot: int
    trailing: bool = True
    """May the node keep entries up to there for members that are slightly behind?

    Not if the state did not result from these entries: every such member then needs the snapshot.
    """
    digest: bytes = b""
    """The digest of the snapshot, equal on all members that have applied the same values.

    It may be empty unless the protocol `keeps`, or its members may lie.
    """


class Reconfigure(Request):
    """Change the membership to exactly these voters and learners.

    The answer is None, when the change is done.

    Refused when a change is already under way or when the protocol forbids this one.
    """

    token: int
    voters: frozenset[int]
    learners: frozenset[int] = frozenset()
    keys: tuple[tuple[int, bytes], ...] = ()
    """Public keys of voters, for protocols whose members sign their messages."""


class Clients(Request):
    """Admit these clients, in protocols where each client signs its requests.

    There is no answer.
    """

    keys: tuple[tuple[int, bytes], ...]
    """The clients' public keys."""


class Transfer(Request):
    """Hand leadership to member `to`.

    The answer is None, once the leader has told `to` to take over.
    """

    token: int
    to: int
