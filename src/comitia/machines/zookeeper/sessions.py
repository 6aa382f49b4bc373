"""A client's session."""

from __future__ import annotations

import msgspec


class SessionRecord(msgspec.Struct, array_like=True, gc=False):
    """A session; its number is the zxid that opened it."""

    password: bytes
    timeout_ms: int
    attachment: int
    """The zxid at which its present connection took it: writes of earlier ones are refused."""
    renewal: int = 1
    serial: int = 0
    """The number of writes of the present connection: a write after a lost one is refused."""

    # Only `comitia.machines.zookeeper.legacy_replies` uses the rest.
    seen: int = 0
    writes: list[bytes] = []
    size: int = 0
