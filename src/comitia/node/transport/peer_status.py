"""The report that every node sends its peers when they meet and once a second."""

from __future__ import annotations

import msgspec

from comitia.kernel import NodeId
from comitia.kernel.admission import Introduction
from comitia.kernel.message import Record
from comitia.system.addresses import Address


class MemoryReport(Record):
    """A node's memory limit and configured quotas, from which `comitia.service.quota` derives
    quotas.
    """

    limit: int
    """The bytes that its process may use."""
    quotas: dict[str, int]
    """The quotas that its settings give, by service."""
    served: tuple[str, ...]
    """The services with a quota for which the node has a listener."""


class PeerReport(Record):
    """A node's status, as it sends it to its peers.

    New fields go last and need defaults, because members run different versions during an upgrade.
    """

    introduction: Introduction | None = None
    now_ms: int = 0
    """The time of its wall clock, in ms since 1970."""
    sync_ms: float = 0.0
    """The 90th percentile of its recent sync times."""
    disk: str | None = None
    """Why its disk accepts no writes, or soon will not."""
    committed: int = 0
    """The last slot that it knows to be decided."""
    time_ms: int = 0
    """Cluster time at the same moment as `now_ms`; 0 if it is unknown.

    The difference of the two is the error of its wall clock."""
    linked: tuple[NodeId, ...] | None = None
    """The members that it can send to; None from a version that does not report them."""
    knows: int = 0
    """The newest feature level that it supports: see `Application.supported_level`."""
    served: Address | None = None
    """The address for its Redis clients; None if it only serves its own machine."""
    certified_s: float = 0.0
    """The expiry of its certificate, in s since 1970; 0 if it has none."""
    writes: bool = False
    """Whether its disk or its application is in a long operation that is making progress."""
    doors: tuple[tuple[str, Address], ...] = ()
    """The addresses of its other front ends, by name."""
    passwords: tuple[bytes, ...] | None = None
    """Fingerprints of its client passwords; None from a version that does not report them."""
    began: int | None = None
    """The last slot of its log when its process started; None from a version that does not report
    it, and where there is no log, or members may be Byzantine.
    """
    ahead_of: tuple[NodeId, ...] = ()
    """A majority whose disks are older copies than its own: see
    `comitia.node.storage.disk_skew`."""
    held_up: bool = False
    """Whether its application is blocking its event loop; it reports again when that ends."""
    memory: MemoryReport | None = None
    """None from a version without quotas."""


class ReportError(ValueError):
    """The bytes cannot be decoded as a report."""


encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(PeerReport).decode


def decode(payload: bytes) -> PeerReport:
    """Return the report in `payload`; raises ReportError."""
    try:
        return _decode(payload)
    except msgspec.MsgspecError as error:
        raise ReportError(f"no report: {error}") from error
