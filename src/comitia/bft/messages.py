"""The messages between clients and replicas, beside the requests that the protocol orders.

A request is a batch (`comitia.machines.sessions`) that its client has signed, under a timestamp
that follows from the batch.  Its reply is REPLY of PBFT's section 4.1.  It needs no signature,
because it comes by a connection on which the replica has proved its identity.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import blake2b

import msgspec

from comitia.kernel import NodeId
from comitia.kernel.message import Record
from comitia.machines.reply import Failure, Reply, least_size, pack_replies
from comitia.node.transport import frames

LEVEL = 1
"""Features that replicas and gateways all know: see `comitia.machines.redis.command_spec`."""
SEQUENCE_BITS = 20
"""This many bits of a timestamp are the batch's sequence; those above are its incarnation."""


class ReplicaQuery(Record):
    """A client's question to a replica: what is the result of this request?  Or, with commands,
    which only read: what is your answer to them?
    """

    timestamp: int
    """The timestamp of a request; reads are not ordered, and have a negative number."""
    commands: Sequence[Sequence[bytes]] = ()
    time_ms: int = 0
    """The time for the time to live of keys."""
    epoch: int = 0
    """The configuration whose members are asked to read."""


MEMBERSHIP_QUERY = 0
"""The timestamp of the question for the members."""


class ReplicaInfo(Record):
    """A replica, as others know it."""

    id: NodeId
    at: str
    """Its address for peers and clients."""
    certificate: bytes


class Membership(Record):
    """All replicas of one configuration."""

    epoch: int
    members: tuple[ReplicaInfo, ...]


class ReplicaReply(Record):
    """A replica's answer to a client's request."""

    timestamp: int
    digest: bytes
    """The digest of the replies.  It is empty when there are none: the request belongs to an ended
    incarnation, or a read must be ordered like any other command.  After the digest of tentative
    replies follows a vote: the configuration, the view and the number under which the request has
    prepared.
    """
    replies: bytes | None
    """If the replies are long, one replica sends them without being asked."""
    newest: int
    """The latest known incarnation of this client."""
    now_ms: int
    """The time of the replica's wall clock."""
    size: int = 0
    """The size of the replies in bytes, even if another replica sends them."""
    lapsed: bool = False
    """Whether there are expired keys, or were at the last request.  Each request removes some."""


encode = msgspec.msgpack.Encoder().encode
decode_query = msgspec.msgpack.Decoder(ReplicaQuery).decode
decode_membership = msgspec.msgpack.Decoder(Membership).decode
decode_reply = msgspec.msgpack.Decoder(ReplicaReply).decode


def timestamp(incarnation: int, sequence: int) -> int:
    """Return the timestamp of a batch, which is unique for its client."""
    assert 0 < sequence < 1 << SEQUENCE_BITS
    return incarnation << SEQUENCE_BITS | sequence


def batch_of(timestamp: int) -> tuple[int, int]:
    """Return the incarnation and the sequence of the batch with this timestamp."""
    return timestamp >> SEQUENCE_BITS, timestamp & (1 << SEQUENCE_BITS) - 1


MAX_REPLY_BYTES = frames.LIMIT - (1 << 16)
"""The most bytes of all replies to one request: with the other data they fit into a frame."""
TOO_LONG = Failure(
    f"ERR executed, and the reply cannot be sent: all that is answered at a time has at most "
    f"{MAX_REPLY_BYTES} bytes; ask for less"
)


def pack(replies: Sequence[Reply]) -> bytes:
    """Return `replies` in encoded form, with TOO_LONG in place of those that do not fit."""
    if (
        least_size(replies) <= MAX_REPLY_BYTES
        and len(whole := pack_replies(replies)) <= MAX_REPLY_BYTES
    ):
        return whole
    room, kept = MAX_REPLY_BYTES - len(pack_replies([TOO_LONG] * len(replies))), []
    for reply in replies:
        fits = least_size(reply) <= room and (size := len(pack_replies([reply]))) <= room
        kept.append(reply if fits else TOO_LONG)
        room -= size if fits else 0
    return pack_replies(kept)


DIGEST_BYTES = 32
"""The number of bytes of a digest."""


def digest(replies: bytes) -> bytes:
    """Return the digest that represents replies sent by another replica."""
    return blake2b(replies, digest_size=DIGEST_BYTES).digest()
