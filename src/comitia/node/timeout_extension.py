"""Extends a node's failure-detection timeouts while a peer is busy but alive.

A heartbeat can be stuck behind a large message: 4 MiB take 0.34 s at 100 Mbit/s, which is longer
than the election timeout.  A slow disk or a blocking application can delay it just as long; a node
reports both to its peers as being busy (see `NodeState.report_busy`).

So a follower postpones the `Protocol.failure_timers` while a message from the leader is
still arriving, or the leader is busy.  A leader, or a node that knows no leader, postpones them
while any voter is busy, or is transferring a large message to or from this node.  On a slow line,
both also wait for the router's queue to empty, which delays every connection of a machine.

A retransmission timer is postponed for at most `MAX_RETRY_DELAY_S`: under load some message is
always arriving, and the request or its answer may have been lost.  If members may be Byzantine, a
node never waits for others, only for its own disk.

If the process itself was stalled, its timers are due before it has read the messages that arrived
meanwhile.  So a node reads its connections once more before a timer fires.  A leader skips this
extra read if its heartbeat timer has fired on time, which shows that there was no stall.

This is safe, because timers may always fire late.  The delay is also bounded: messages are finite,
and a peer that stops in the middle of one, or whose disk hangs, times out like a silent one.
"""

from __future__ import annotations

from typing import Final

from comitia.kernel import NodeId, Replica
from comitia.node.local_node import LocalNode
from comitia.node.storage.durable_state import Storage
from comitia.node.transport.links import PeerLinks

POSTPONE_MS: Final = 50, 150
"""The delay until a postponed timer is due again; random, so that members rarely time out together.
"""

FINAL_READ_MS: Final = 20, 20
"""How long a process that may have been stalled reads messages before a peer times out."""
MAX_RETRY_DELAY_S: Final = 3.0
"""The longest that a retransmission timer is postponed."""


def should_postpone(
    local: LocalNode, storage: Storage, links: PeerLinks, timer: str, late_s: float = 0.0
) -> bool:
    """Return whether to postpone the expired `timer` instead of firing it.

    A failure-detection timer is postponed while this node's disk is slow, or while a peer is busy
    but alive.  `late_s` is the number of seconds since the timer first expired.
    """
    node = local.node
    if timer not in local.protocol.failure_timers or not isinstance(node, Replica):
        return False
    if timer in local.protocol.retry_timers and late_s > MAX_RETRY_DELAY_S:
        return False
    if storage.in_long_write:
        return True  # messages of others wait as well
    if links.byzantine:
        return False  # a peer that sends byte by byte would never time out
    if node.leader not in (None, local.id):
        return links.is_congested_from(node.leader) or _is_active(links, node.leader)
    return any(links.is_congested(peer) or _is_active(links, peer) for peer in local.view.voters)


def _is_active(links: PeerLinks, peer: NodeId) -> bool:
    return links.peer_is_sending(peer) or links.peer_is_busy(peer)
