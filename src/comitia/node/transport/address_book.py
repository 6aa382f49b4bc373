"""The address book of the members.  It is stored on disk, and nodes send each other their entries.

The protocol decides which nodes are *members*; the book only says how to reach them.  Of two
entries for one node, the one with the later stamp wins, so all books become equal.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from pathlib import Path

import msgspec

from comitia.kernel import NodeId
from comitia.kernel.message import Record, replace
from comitia.system.addresses import Address
from comitia.system.fsync import sync, sync_directory
from comitia.system.io_thread import IOThread
from comitia.system.logging import Logger


class AddressEntry(Record):
    """The address of one node."""

    id: NodeId
    peer: Address
    http: Address | None = None
    stamp: int = 0
    """The time of this entry, in ms since 1970; 0 for an entry from the configuration."""
    gone: bool = False
    """The node was removed from the cluster: it is not dialled any more."""
    listed: NodeId = 0
    """The node's old number, under which configurations still list it after it lost its disk."""


log = Logger("comitia.links")

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(tuple[AddressEntry, ...]).decode


class AddressBookError(ValueError):
    """The bytes cannot be decoded as an address book."""


class AddressBook:
    """The addresses that this node knows."""

    def __init__(self, path: Path, configured: Collection[AddressEntry]) -> None:
        """Load the address book from `path`, if it exists, and add the entries from the
        configuration.

        Raises AddressBookError.
        """
        self._path = path
        self._configured = {place.id: place.peer for place in configured}
        self._own = {place.id: place for place in configured if place.http is not None}
        """This node's own entry, the only configured one that has an HTTP address."""
        self._places: dict[NodeId, AddressEntry] = {}
        self.on_change: Callable[[], None] = lambda: None
        self.io_thread = IOThread("address book")
        self._stored = path.read_bytes() if path.exists() else None
        if self._stored is not None:
            self._places = {place.id: place for place in decode(self._stored)}
        for place in configured:
            known = self._places.get(place.id)
            if known is None or known.stamp == 0:
                self._places[place.id] = place

    @property
    def places(self) -> tuple[AddressEntry, ...]:
        """All entries, sorted by node id."""
        return tuple(place for _, place in sorted(self._places.items()))

    def place(self, id: NodeId) -> AddressEntry | None:
        """Return the entry of `id`; None if the node is unknown or was removed."""
        place = self._places.get(id)
        return None if place is None or place.gone else place

    def configures(self, id: NodeId) -> bool:
        """Return whether this node's configuration lists an address for the node `id`."""
        return id in self._configured

    def addresses(self, id: NodeId) -> tuple[Address, ...]:
        """Return the addresses to try for node `id`: the configured one, then the last one learned.

        The result is empty if the node is no longer a member.  Either address may be the right one.
        The configured address is right if the whole cluster has moved and was reconfigured.  The
        learned address is right if only node `id` has moved.
        """
        place = self.place(id)
        if place is None:
            return ()
        configured = self._configured.get(place.listed or id, place.peer)
        return (configured,) if configured == place.peer else (configured, place.peer)

    def note(self, places: Iterable[AddressEntry], now_ms: int) -> None:
        """Store the address entries `places`, with `now_ms` as their timestamp.

        If the book already has an entry for the same node with an equal or later timestamp, the new
        entry gets a timestamp just above that one.  The new entry thus wins despite clock skew.
        """
        known = self._places
        self.learn(
            replace(place, stamp=max(now_ms, known[place.id].stamp + 1 if place.id in known else 0))
            for place in places
        )

    def learn(self, places: Iterable[AddressEntry], sender: NodeId = 0) -> None:
        """Merge the address entries `places` into the book, and try to save it.  For each node, the
        newer entry wins.

        The HTTP address is an exception, because an operator who adds a node gives only its peer
        address.  So each node fills in the HTTP address of its own entry, and the one that the peer
        `sender` gives for itself is accepted even from an older entry.
        """
        changed = False
        for place in places:
            known, own = self._places.get(place.id), self._own.get(place.id)
            if own is not None and (place.http is None or place.peer == own.peer):
                place = _with_http(place, own)
            merged = place if known is None else _merge(known, place)
            if place.id == sender and place.http is not None:
                merged = _with_http(merged, place)
            if merged != known:
                self._places[place.id] = merged
                changed = True
        if changed:
            self._save()
            self.on_change()

    def _save(self) -> None:
        places = self.places
        try:
            self.io_thread.run_blocking(lambda: self._write(places))
        except OSError as error:  # the others know it, too, and repeat it after a restart
            log.warning("address book not kept", error=str(error))

    async def check_file(self) -> int:
        """Verify the book's file, and return its size.  Raises AddressBookError and OSError."""

        def check() -> int:
            if self._stored is not None and self._path.read_bytes() != self._stored:
                raise AddressBookError(f"{self._path} has changed")
            return len(self._stored or b"")

        return await self.io_thread.run_async(check)

    async def rewrite_file(self) -> None:
        """Write the book's file again.  Raises OSError."""
        places = self.places
        await self.io_thread.run_async(lambda: self._write(places))

    def _write(self, places: tuple[AddressEntry, ...]) -> None:
        self._path.parent.mkdir(parents=True, exist_ok=True)
        making = self._path.with_suffix(".making")
        with making.open("wb") as file:
            file.write(encode(places))
            file.flush()
            sync(file.fileno())
        making.rename(self._path)
        self._stored = encode(places)
        sync_directory(self._path.parent)


def _merge(known: AddressEntry, place: AddressEntry) -> AddressEntry:
    """Return the newer of two entries for one node.  If that is `place`, and it has the known peer
    address but no HTTP address, keep the known HTTP address.
    """
    if (place.stamp, place.http is not None) <= (known.stamp, known.http is not None):
        return known
    return _with_http(place, known) if place.http is None and place.peer == known.peer else place


def _with_http(place: AddressEntry, source: AddressEntry) -> AddressEntry:
    """Return `place` with the fields that only the node itself knows, taken from `source`."""
    return replace(place, http=source.http, listed=source.listed)


def encode(places: tuple[AddressEntry, ...]) -> bytes:
    """Serialize the address book entries `places`, to be sent to peers or stored on disk."""
    return _encode(places)


def decode(data: bytes) -> tuple[AddressEntry, ...]:
    """Decode the address book entries in `data`; raises AddressBookError."""
    try:
        return _decode(data)
    except msgspec.MsgspecError as error:
        raise AddressBookError(f"no address book: {error}") from error
