"""Opens the TCP or TLS connections of the asynchronous clients."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable, Sequence

from comitia.node.transport.dialer import Dialer
from comitia.system.addresses import Address

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]
Targets = Callable[[], Sequence[Address]]
"""Returns the current addresses of a cluster's servers, which may change during a run."""


async def open_stream(at: Address, tls: ssl.SSLContext | None) -> Stream:
    """Connect to `at`, with TLS if `tls` is given.  Raises OSError."""
    reader = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(reader)
    transport, _ = await Dialer().open(lambda: protocol, at.host, at.port, tls)
    return reader, asyncio.StreamWriter(transport, protocol, reader, asyncio.get_running_loop())
