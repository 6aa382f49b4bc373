"""Ensures that no command behind an abandoned one is executed.

A client that pipelines finds an error among its replies and sends all commands again; some clients
only look at the first reply.  This is safe if the commands behind the error had no effect either.
So a refusal is sent once the client has been silent for a moment: all commands until then were sent
without knowledge of it, and are refused as well.  If a client is never silent, because many callers
share the connection, it gets the refusal soon and is disconnected: such clients connect again and
repeat their unanswered commands.

This member cannot distinguish a program that pauses in the middle of a pipeline from one that has
read its answer and continues.  So the moment is as long as the network may pause;
docs/applications.md covers a program's own pauses.
"""

from __future__ import annotations

import asyncio
import socket
import struct
import sys
from collections.abc import Sequence

from comitia.machines.reply import Failure, Reply
from comitia.service.outcome import (
    NotExecuted,
    Outcome,
    Reason,
    Unknown,
)
from comitia.wire.redis import outcomes

SILENCE_S = 0.25
"""If the other side is near, a lost packet is sent again after 0.2 s."""
ABORT_TIMEOUT_S = 2.0
"""A client that has kept sending for this long gets its replies, and is disconnected: before the
callers that share the connection lose their patience, and after most pipelines have ended.
"""


_RESEND_US = struct.Struct("8xI")  # from Linux's tcp_info: when this side would repeat a packet


def silence_s(transport: asyncio.Transport) -> float:
    """Return how long a client must be silent before the network can have no more of its commands.

    This is a little longer than its system waits before it repeats a lost packet, or than a round
    trip to a distant client, which may send one burst in each.
    """
    connection = transport.get_extra_info("socket")
    if sys.platform != "linux" or connection is None or connection.family == socket.AF_UNIX:
        return SILENCE_S
    info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _RESEND_US.size)
    resend_us: int = _RESEND_US.unpack(info)[0]
    return max(SILENCE_S, 1.25e-6 * resend_us)


CODES = {
    Reason.NO_LEADER: "CLUSTERDOWN",
    Reason.NO_ANSWER: "CLUSTERDOWN",
    Reason.NO_QUORUM: "CLUSTERDOWN",
    Reason.BEHIND: "CLUSTERDOWN",
    Reason.NOT_A_MEMBER: "CLUSTERDOWN",
    Reason.BUSY: "TRYAGAIN",
    Reason.LOADING: "LOADING",
    Reason.DISK_FULL: "MISCONF",
    Reason.ELSEWHERE: "MISCONF",
    Reason.OUTDATED: "ERR",
}
"""The error codes that tell Redis clients why a command was not executed."""


def error_of(outcome: NotExecuted | Unknown) -> Failure:
    """Return the Redis error for a command that was given up."""
    if isinstance(outcome, Unknown):
        return Failure(outcomes.unknown(outcome.text))
    return Failure(outcomes.not_executed(CODES[outcome.reason], outcome.text))


def replies_of(results: Sequence[Outcome]) -> list[Reply]:
    """Return the Redis replies for commands of which some were given up."""
    return [error_of(each) if isinstance(each, NotExecuted | Unknown) else each for each in results]


NOT_LOADED = NotExecuted(
    Reason.LOADING, "this member does not serve yet; `comitia status` says why; try again"
)
LOADING = error_of(NOT_LOADED)
