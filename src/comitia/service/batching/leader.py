"""Lets the leader propose the batches of busy members together, to share messages and fsyncs.

A round of the protocol costs every member almost the same, whether it decides one batch or three.
A busy member sends its next batch soon after the last one was decided.  So the leader holds the
batch of one busy member for a moment, until the others have sent theirs.  They then learn of the
decision together, and their next batches arrive together again.

The leader never waits for a member with few commands, and never delays such a member's batch.  A
busy member's batch waits at most about one round, and only if the other busy members' batches are
expected within that time.  So clients that send a pipeline only now and then do not delay each
other.
"""

from __future__ import annotations

import math
from collections import defaultdict
from dataclasses import dataclass

from comitia.kernel import NodeId
from comitia.service.batching.polling import MANY
from comitia.service.batching.proposal_rule import ProposalRule

ROUNDS, LONGEST_S = 4, 0.01
"""A member is busy only if its batches follow each other within this many rounds and seconds."""
WEIGHT = 1 / 4
"""The weight of the newest value in a moving average."""


@dataclass(slots=True)
class _MemberTiming:
    commands: float = 0.0
    """The average number of commands in the member's batches."""
    cycle_s: float = LONGEST_S
    """The average time from the proposal of its batch to the arrival of its next one."""
    proposed_s: float = -math.inf
    came_s: float | None = None
    """When the oldest of its batches that the leader holds arrived; None if it holds none."""


class LeaderPacing(ProposalRule):
    """Delays the leader's proposal briefly, so that the batches of all busy members are proposed
    together.  It finds the busy members from how often they send batches, and how large these are.
    """

    def __init__(self) -> None:
        self._members: defaultdict[NodeId, _MemberTiming] = defaultdict(_MemberTiming)
        self._round_s = 0.0  # the average time from a proposal to its decision

    def came(self, origin: NodeId, now_s: float) -> None:
        member = self._members[origin]
        if member.came_s is None:
            member.came_s = now_s
            cycle_s = min(now_s - member.proposed_s, 2 * LONGEST_S)
            member.cycle_s += (cycle_s - member.cycle_s) * WEIGHT

    def proposed(self, batches: int, now_s: float) -> None:
        for member in self._members.values():
            if member.came_s is not None:
                member.came_s, member.proposed_s = None, now_s

    def decided(self, origin: NodeId, commands: int, now_s: float) -> None:
        if (member := self._members.get(origin)) is not None:
            counted = min(commands, 4 * MANY)  # a single large batch is soon forgotten
            member.commands += (counted - member.commands) * WEIGHT
            round_s = min(now_s - member.proposed_s, LONGEST_S)
            self._round_s += (round_s - self._round_s) * WEIGHT

    def wait_s(self, held: int, undecided: bool, now_s: float) -> float:
        if (left_s := self.begins_s() - now_s) <= 0:
            return 0.0
        return math.ceil(left_s * 1000) / 1000  # uvloop counts whole milliseconds

    def begins_s(self) -> float:
        """Return the time, in seconds on the monotonic clock, at which the leader should propose
        the batches that it is delaying.  The arrival of another batch may change that time.
        """
        latest_s, missing = math.inf, []
        longest_s = min(ROUNDS * self._round_s, LONGEST_S)
        for member in self._members.values():
            busy = member.commands >= MANY and member.cycle_s < longest_s
            if member.came_s is None:
                if busy:
                    missing.append(member)
            elif busy:
                latest_s = min(latest_s, member.came_s + min(member.cycle_s, self._round_s))
            else:
                return -math.inf
        if latest_s == math.inf:
            return -math.inf  # the leader has just proposed the first batches of a round
        begins_s = -math.inf
        for member in missing:
            if member.proposed_s + member.cycle_s <= latest_s:  # its batch should arrive in time
                begins_s = max(begins_s, member.proposed_s + 2 * member.cycle_s)
        return min(begins_s, latest_s)
