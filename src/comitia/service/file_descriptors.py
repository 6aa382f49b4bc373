"""The open files of a member's process: all its ports share them, and some stay reserved."""

from __future__ import annotations

import resource
import sys
from collections.abc import Mapping
from typing import Any, Protocol

RESERVED = 400
"""File descriptors for the log, the peers and the operators; half of all if there are few."""
OPEN_MAX = 10_240
"""The limit that macOS grants in any case, although it reports no hard limit."""
GUARANTEED = 4
"""One file in this many is divided among the ports: a flood at one cannot close the others."""


class DescriptorUser(Protocol):
    """A port for clients: see `comitia.service.listener.Listener`."""

    @property
    def max_clients(self) -> int:
        """Return how many clients the port would take if it had the files."""

    @property
    def open_files(self) -> int:
        """Return the number of its connections, including those in a TLS handshake."""

    @property
    def strangers(self) -> Mapping[int, Any]:
        """Return the connections that have yet to authenticate, the oldest first."""


class DescriptorBudget:
    """Divides the process's file descriptors among the ports that listen."""

    def __init__(self) -> None:
        self.ports: list[DescriptorUser] = []
        self.limit = sys.maxsize
        """The number of connections that all ports may have together."""

    @property
    def used(self) -> int:
        """Return the number of connections at all ports."""
        return sum(port.open_files for port in self.ports)

    def request(self, port: DescriptorUser, clients: int) -> int:
        """Raise the process's limit for `clients` at `port`; return how many the system allows."""
        if port not in self.ports:
            self.ports.append(port)
        others = sum(each.max_clients for each in self.ports if each is not port)
        files = _raise_limit(clients + others + RESERVED)
        self.limit = max(files - min(RESERVED, files // 2), 1)
        return min(clients, self.limit)

    def room(self, port: DescriptorUser) -> int:
        """Return how many more connections `port` may open; negative if it has too many."""
        share = self.limit // (GUARANTEED * max(len(self.ports), 1))
        others = sum(max(each.open_files, share) for each in self.ports if each is not port)
        return self.limit - others - port.open_files


def _raise_limit(wanted: int) -> int:
    """Raise the soft limit of open files to `wanted`, as far as possible; return the limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return wanted
    if hard != resource.RLIM_INFINITY:
        wanted = min(wanted, hard)
    for files in wanted, min(wanted, OPEN_MAX):
        if files > soft:
            try:
                resource.setrlimit(resource.RLIMIT_NOFILE, (files, hard))
            except (ValueError, OSError):
                continue  # the system has a lower limit than it reports
            return files
    return soft
