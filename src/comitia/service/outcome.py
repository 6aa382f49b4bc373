"""The outcomes of commands, as types: no front door has to parse a sentence.

An executed command has the reply of its machine.  A command that was given up has `NotExecuted` or
`Unknown` in its place, and each front door turns these into errors of its protocol, in one table.
Their texts are for people.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import TypeAlias, Union, final

from comitia.machines.reply import Reply


class Reason(Enum):
    """The reason why a command was not executed."""

    NO_LEADER = "this member knows of no leader"
    NO_ANSWER = "the cluster did not answer before the command was handed to it"
    NO_QUORUM = "too few members are reached"
    BEHIND = "the outcome of a command before it is unknown"
    BUSY = "the protocol has no room for it now"
    NOT_A_MEMBER = "this node belongs to no cluster"
    LOADING = "this member is still restoring its state"
    DISK_FULL = "the disk takes no more writes"
    ELSEWHERE = "this member serves no writes: a gateway does"
    OUTDATED = "some member runs an older version that does not know this command"

    @property
    def passes(self) -> bool:
        """Return whether the same member may be able to execute the same command in a moment."""
        return self not in _LASTING


_LASTING = (Reason.NOT_A_MEMBER, Reason.DISK_FULL, Reason.ELSEWHERE, Reason.OUTDATED)


@dataclass(frozen=True, slots=True)
class NotExecuted:
    """The command had no effect and never will: its sender may repeat it."""

    reason: Reason
    text: str


@dataclass(frozen=True, slots=True)
class Unknown:
    """The command was executed once, may still be, or never will be; this member cannot tell."""

    text: str


Outcome: TypeAlias = Union[Reply, NotExecuted, Unknown]  # noqa: UP007 - as `Reply`


@final
class FailedOutcomes(list[Outcome]):
    """The outcomes of commands of which some were given up.

    The client may repeat everything that it had sent, so none of its later commands may take
    effect: a front door answers those with `behind`.
    """

    def __init__(self, outcomes: Sequence[Outcome], behind: NotExecuted) -> None:
        super().__init__(outcomes)
        self.behind = behind


ReplyCallback = Callable[[Sequence[Reply] | FailedOutcomes], None]
"""Called with the replies, one for each command, in order, in one piece or several; never before
the call that names it returns.
"""
