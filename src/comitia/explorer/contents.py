"""The contents of a cluster, read like any client: some of its keys, and holders of locks."""

from __future__ import annotations

import re
from codecs import getincrementaldecoder
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

import hiredis
import msgspec

from comitia.net.peers.book import Address
from comitia.serve.port_client import PortClient

PATIENCE_S: Final = 3.0
MOST: Final = 50
"""The number of keys shown at a time."""
LOOKS: Final = 20
"""How often another thousand keys are searched for some with the wanted prefix."""
LENGTH: Final = 200
"""The number of bytes shown of a string."""
SIZES: Final = {
    b"string": b"STRLEN",
    b"list": b"LLEN",
    b"hash": b"HLEN",
    b"set": b"SCARD",
    b"zset": b"ZCARD",
    b"stream": b"XLEN",
}


class Key(msgspec.Struct, kw_only=True):
    """A key in the form that the page shows."""

    name: str
    type: str
    size: int
    """The bytes of a string, or the number of elements."""
    ttl_ms: int = -1
    text: str = ""
    """The beginning of a string."""


class Held(msgspec.Struct, kw_only=True):
    """A lock, a leadership or a semaphore."""

    name: str
    size: int
    waiters: int
    holders: list[str]
    tokens: list[int]


class Contents(msgspec.Struct, kw_only=True):
    """The result of a search."""

    keys: list[Key] = []
    more: bool = False
    """Whether there are more keys than these, or may be."""
    held: list[Held] = []
    error: str = ""


class Asking:
    """A client whose commands somebody counts: nodes count them as load."""

    def __init__(self, client: PortClient, count: Callable[[int], None]) -> None:
        self._client, self._count = client, count

    async def ask(self, *commands: Sequence[bytes]) -> list[Any]:
        """Return the replies, as `PortClient.ask` does."""
        self._count(len(commands))  # before: a node may be asked for its load meanwhile
        replies = await self._client.ask(*commands)
        self._count(-sum(isinstance(reply, hiredis.ReplyError) for reply in replies))
        return replies


async def contents(
    addresses: Iterable[str], prefix: str, count: Callable[[int], None] = lambda commands: None
) -> Contents:
    """Return keys that begin with `prefix`, and all locks, from the first node that answers.

    `count` receives how many commands this takes; those that are refused are taken back.
    """
    error = "no node serves clients"
    for at in addresses:
        try:
            client = await PortClient.open(Address.parse(at), PATIENCE_S)
            try:
                return await _looked(
                    Asking(client, count), prefix.encode("utf-8", "surrogateescape")
                )
            finally:
                client.close()
        except (OSError, ValueError) as failure:
            error = f"{at}: {failure}"
    return Contents(error=error)


async def _looked(client: Asking, prefix: bytes) -> Contents:
    pattern = re.sub(rb"([*?\[\]\\])", rb"\\\1", prefix) + b"*"
    names: list[bytes] = []
    cursor = b"0"
    for _ in range(LOOKS):
        [reply] = await client.ask([b"SCAN", cursor, b"MATCH", pattern, b"COUNT", b"1000"])
        if isinstance(reply, hiredis.ReplyError):
            return Contents(error=str(reply))
        cursor = reply[0]
        names += reply[1]
        if cursor == b"0" or len(names) >= MOST:
            break
    more = cursor != b"0" or len(names) > MOST
    names = sorted(set(names))[:MOST]
    return Contents(keys=await _keys(client, names), more=more, held=await _held(client))


async def _keys(client: Asking, names: Sequence[bytes]) -> list[Key]:
    """Return the keys that the user may see.  Raises ValueError, with the reason, if none."""
    types = await _asked(client, b"TYPE", names)
    if names and all(isinstance(kind, hiredis.ReplyError) for kind in types):
        raise ValueError(types[0])
    ttls = await _asked(client, b"PTTL", names)
    sizes = await client.ask(
        *([SIZES.get(kind, b"EXISTS"), name] for kind, name in zip(types, names, strict=True))
    )
    strings = [name for kind, name in zip(types, names, strict=True) if kind == b"string"]
    found = await client.ask(*([b"GETRANGE", name, b"0", b"%d" % (LENGTH - 1)] for name in strings))
    starts = dict(zip(strings, found, strict=True))
    return [
        Key(
            name=_text(name),
            type=kind.decode(),
            size=size if isinstance(size, int) else 0,
            ttl_ms=ttl if isinstance(ttl, int) else -1,
            text=_beginning(start) if isinstance(start := starts.get(name), bytes) else "",
        )
        for name, kind, ttl, size in zip(names, types, ttls, sizes, strict=True)
        if isinstance(kind, bytes) and kind != b"none"  # its time came meanwhile
    ]


async def _asked(client: Asking, word: bytes, names: Sequence[bytes]) -> list[Any]:
    return await client.ask(*([word, name] for name in names))


async def _held(client: Asking) -> list[Held]:
    [places] = await client.ask([b"COORDINATION.ASK", b"PLACES"])
    if isinstance(places, hiredis.ReplyError):
        return []  # no log, or some member does not know of locks yet
    return [
        Held(
            name=_text(name),
            size=size,
            waiters=waiters,
            holders=[_text(title) for _, _, title in holders],
            tokens=[number for number, _, _ in holders],
        )
        for name, size, waiters, holders in places
        if holders or waiters
    ]


def _beginning(data: bytes) -> str:
    """Return a text without an incomplete character at its end."""
    if len(data) < LENGTH:
        return _text(data)
    return getincrementaldecoder("utf-8")("backslashreplace").decode(data)


def _text(data: bytes) -> str:
    return data.decode("utf-8", "backslashreplace")
