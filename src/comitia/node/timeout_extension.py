"""A node does not give up on a busy peer.

A heartbeat waits behind earlier messages: 4 MiB take 0.34 s at 100 Mbit/s, which is longer than
members wait for their leader.  A slow disk takes as long, and a node that waits for it says so.  So
the timers with which a node gives up on others, which its protocol calls `patient`, wait while a
message of these peers is arriving, or their disk is busy; and for a present or possible leader,
also while others are still receiving its messages.

An application that holds up the loop says so in the same way: see `NodeState.at_work`.

A question is repeated after a while even if a message is arriving: while clients write this never
ends, and the question or its answer may have been lost.

Where members may lie, a node never waits for others, only for its own disk.

If a process stood still itself, because others had the processor, its timers are due before it has
read the messages that arrived meanwhile.  So it checks once more.  A leader, whose timers are due
all the time, knows whether it stood still, and otherwise saves itself that wake-up.

This is safe: timers may fire late.  It also ends: messages are finite, and a peer that stops in the
middle of one, or whose disk hangs, is given up as if it had been silent.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from comitia.kernel import Replica

if TYPE_CHECKING:
    from comitia.node.node_state import NodeState

AGAIN_MS: Final = 50, 150
"""When such a timer is due again; random, so that two members rarely give up at the same time."""

FINAL_READ_MS: Final = 20, 20
"""How long a process reads before it gives up on any peer."""
MAX_RETRY_DELAY_S: Final = 3.0
"""How long the timer of a question waits for an arriving message."""


def waits(host: NodeState, timer: str, late_s: float = 0.0) -> bool:
    """Return whether `timer`, which was due `late_s` ago, must wait."""
    node, links = host.node, host.links
    if timer not in host.protocol.patient or not isinstance(node, Replica):
        return False
    if timer in host.protocol.asks and late_s > MAX_RETRY_DELAY_S:
        return False
    if host.storage.works:
        return True  # messages of others wait as well
    if links.byzantine:
        return False  # a peer that sends byte by byte would never be given up
    if node.leader not in (None, host.id):
        return links.arriving(node.leader) or links.writing(node.leader)
    return any(
        links.arriving(peer) or links.taking(peer) or links.writing(peer)
        for peer in host.view.voters
    )
