"""Identities, and the access control lists (ACLs) that give them permissions.

An ACL stays in the bytes of the protocol, and `OPEN` stands for the one that allows everybody
everything.  Identities belong to a connection, not to its session, so each write carries them.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Collection, Iterable
from functools import lru_cache
from hashlib import sha1
from ipaddress import ip_address, ip_network
from typing import Final

from comitia.machines.zookeeper.records import INT, INVALID_ACL, Refused, read_string, string

READ, WRITE, CREATE, DELETE, ADMIN, ALL = 1, 2, 4, 8, 16, 31
MAX_ACL: Final = 64 << 10
"""The most bytes of an ACL."""

Identity = tuple[bytes, bytes]
"""A scheme and a name in it."""
Grant = tuple[int, bytes, bytes]
"""Permissions, and the identity that has them."""

ANYONE: Final = (b"world", b"anyone")
SUPER: Final = (b"super", b"")
OPEN: Final = b""


def encoded(grants: Collection[Grant]) -> bytes:
    """Return `grants` as an ACL of the protocol."""
    each = (INT.pack(allowed) + string(scheme) + string(name) for allowed, scheme, name in grants)
    return INT.pack(len(grants)) + b"".join(each)


_OPEN: Final = encoded([(ALL, *ANYONE)])
READ_ONLY: Final = encoded([(READ, *ANYONE)])


def _read_grants(data: bytes, at: int) -> tuple[list[Grant], int]:
    count, grants = INT.unpack_from(data, at)[0], []
    at += 4
    for _ in range(count):
        allowed = INT.unpack_from(data, at)[0]
        scheme, at = read_string(data, at + 4)
        name, at = read_string(data, at)
        grants.append((allowed, scheme, name))
    return grants, at


def read_acl(data: bytes, at: int) -> tuple[bytes, int]:
    """Read an ACL as the client sent it."""
    if data.startswith(_OPEN, at):
        return OPEN, at + len(_OPEN)
    end = _read_grants(data, at)[1]
    return data[at:end], end


def digest_of(secret: bytes) -> Identity:
    """Return the identity that `user:password` proves."""
    digest = b64encode(sha1(secret, usedforsecurity=False).digest())
    return b"digest", b"%b:%b" % (secret.partition(b":")[0], digest)


def joined(identities: Iterable[Identity]) -> bytes:
    """Return the identities of a connection as one argument of a command."""
    return b"".join(string(scheme) + string(name) for scheme, name in identities)


def identities_in(client: bytes) -> list[Identity]:
    """Return the identities that were `joined`."""
    found, at = [], 0
    while at < len(client):
        scheme, at = read_string(client, at)
        name, at = read_string(client, at)
        found.append((scheme, name))
    return found


def stored(acl: bytes, client: bytes) -> bytes:
    """Return the ACL that a node gets if `client` asks for `acl`; raises Refused."""
    if len(acl) > MAX_ACL:
        raise Refused(INVALID_ACL)
    return _stored(acl, client) if acl else OPEN


@lru_cache(maxsize=256)  # so nodes with equal ACLs also share one object
def _stored(acl: bytes, client: bytes) -> bytes:
    grants: list[Grant] = []
    for allowed, scheme, name in dict.fromkeys(_read_grants(acl, 0)[0]):
        if scheme == b"auth":  # stands for the users that the client has proved to be
            named = [each for each in identities_in(client) if each[0] == b"digest"]
        else:
            named = [(scheme, name)] if _is_valid(scheme, name) else []
        grants += [(allowed, *each) for each in named]
        if not named or len(grants) > MAX_ACL // 16:
            raise Refused(INVALID_ACL)
    found = encoded(grants)
    if not grants or len(found) > MAX_ACL:
        raise Refused(INVALID_ACL)
    return OPEN if found == _OPEN else found


def _is_valid(scheme: bytes, name: bytes) -> bool:
    if scheme == b"digest":
        return name.rstrip(b":").count(b":") == 1
    if scheme == b"ip":
        try:
            ip_network(name.decode("ascii"), strict=False)
        except ValueError:
            return False
        return True
    return (scheme, name) == ANYONE


@lru_cache(maxsize=256)
def permissions(acl: bytes, client: bytes) -> int:
    """Return the permissions that a stored `acl` gives to `client`."""
    identities = identities_in(client)
    if acl == OPEN or SUPER in identities:
        return ALL
    addresses = [ip_address(name.decode()) for scheme, name in identities if scheme == b"ip"]
    found = 0
    for allowed, scheme, name in _read_grants(acl, 0)[0]:
        if scheme == b"ip":
            network = ip_network(name.decode(), strict=False)
            found |= allowed if any(each in network for each in addresses) else 0
        elif (scheme, name) == ANYONE or (scheme, name) in identities:
            found |= allowed
    return found


def shown(acl: bytes, client: bytes) -> bytes:
    """Return a stored `acl` for `client`: only an administrator sees the digests of passwords."""
    if permissions(acl, client) & ADMIN:
        return acl or _OPEN
    return encoded(
        [
            (allowed, scheme, name.partition(b":")[0] + b":x" if scheme == b"digest" else name)
            for allowed, scheme, name in _read_grants(acl, 0)[0]
        ]
    )
