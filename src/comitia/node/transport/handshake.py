"""The handshake with which two nodes identify themselves, and the mismatches that end a
connection.
"""

from __future__ import annotations

import msgspec

from comitia.kernel import NodeId
from comitia.kernel.message import Record
from comitia.node.storage.wal_segment import Identity
from comitia.node.tls.keyring import name_of
from comitia.node.transport.address_book import AddressEntry
from comitia.node.transport.peer_status import PeerReport

WIRE = 1
"""The version of the frame protocol; it grows when the meaning of a frame changes."""


class Handshake(Record):
    """The first message from each side of a connection: the payload of a HELLO or a WELCOME."""

    wire: int
    identity: Identity
    to: NodeId
    nonce: bytes
    """Random bytes that identify the dialling process; a WELCOME echoes them."""
    places: tuple[AddressEntry, ...]
    """The members' addresses as this node knows them."""
    report: PeerReport | None = None
    """This node's report; None from a version without reports."""
    heeds: bool = False
    """Whether the sender understands `frames.SUCCESSOR`."""
    settings: dict[str, str] = msgspec.field(default_factory=dict)
    """See `comitia.node.member_settings`; empty from clients and from older versions."""


class HandshakeError(ValueError):
    """A handshake cannot be decoded, or comes from the wrong node."""


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Handshake).decode


def encode(greeting: Handshake) -> bytes:
    """Serialize the handshake `greeting` as the payload of a HELLO or WELCOME frame."""
    return _encode(greeting)


def decode(payload: bytes) -> Handshake:
    """Return the handshake in `payload`; raises HandshakeError."""
    try:
        return _decode(payload)
    except msgspec.MsgspecError as error:
        raise HandshakeError(f"no handshake: {error}") from error


def disk_of(said: Handshake) -> bytes | None:
    """Return the id of the sender's disk from the handshake `said`; None if the sender runs an
    older version that sends no such id.
    """
    report = said.report
    return None if report is None or report.introduction is None else report.introduction.disk.id


def objection(theirs: Handshake, mine: Identity) -> str | None:
    """Check a peer's handshake, `theirs`, against this node's identity, `mine`.

    Return None if they are compatible.  Otherwise return the reason to refuse the peer, such as
    another cluster name or protocol version.  The reason begins with a node's name, such as "n2".
    """
    them = theirs.identity
    one, own = name_of(them.node), name_of(mine.node)
    if theirs.wire != WIRE:
        return f"{one} and {own} do not understand each other: upgrade the older one"
    if them.cluster != mine.cluster:
        return (
            f"{one} belongs to the cluster {them.cluster!r}, and {own} to {mine.cluster!r}: "
            "correct `cluster` of one of them, or the address"
        )
    if them.protocol != mine.protocol:
        return (
            f"{one} runs {them.protocol}, and {own} runs {mine.protocol}: all members of a cluster "
            "need the same protocol"
        )
    if them.version != mine.version:
        return (
            f"{one} runs version {them.version} of {mine.protocol}, and {own} version "
            f"{mine.version}: upgrade the older one"
        )
    if theirs.to != mine.node:
        return f"{name_of(theirs.to)} is not at its address: {own} answers there; correct it"
    if them.node == mine.node:
        return f"another node says that it is {own}"
    return None
