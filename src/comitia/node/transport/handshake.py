"""The first messages between two nodes: their identities, and the reasons to part at once."""

from __future__ import annotations

import msgspec

from comitia.kernel import NodeId
from comitia.kernel.message import Record
from comitia.node.storage.wal_segment import Identity
from comitia.node.tls.keyring import name_of
from comitia.node.transport.address_book import AddressEntry
from comitia.node.transport.peer_status import PeerReport

WIRE = 1
"""Grows when the meaning of frames or of their kinds changes."""


class Handshake(Record):
    """Names the dialling and the dialled node (in a HELLO), or the reached one (in a WELCOME)."""

    wire: int
    identity: Identity
    to: NodeId
    nonce: bytes
    """A random number drawn when a process starts; a WELCOME repeats the dialler's."""
    places: tuple[AddressEntry, ...]
    """The members' addresses as this node knows them."""
    report: PeerReport | None = None
    """This node's report; None from a version without reports."""
    heeds: bool = False
    """Whether the sender understands `frames.SUCCESSOR`."""


class HandshakeError(ValueError):
    """These bytes are no greeting."""


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Handshake).decode


def encode(greeting: Handshake) -> bytes:
    """Return the payload of a HELLO or WELCOME."""
    return _encode(greeting)


def decode(payload: bytes) -> Handshake:
    """Return the greeting in `payload`; raises GreetingError."""
    try:
        return _decode(payload)
    except msgspec.MsgspecError as error:
        raise HandshakeError(f"no greeting: {error}") from error


def disk_of(said: Handshake) -> bytes | None:
    """Return the id of the sender's disk; None from a version without such ids."""
    report = said.report
    return None if report is None or report.introduction is None else report.introduction.disk.id


def objection(theirs: Handshake, mine: Identity) -> str | None:
    """Return why the node `mine` does not talk to the sender of `theirs`; None if it does.

    The text begins with the name of the node concerned.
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
