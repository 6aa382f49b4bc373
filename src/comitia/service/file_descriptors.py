"""Divides the process's file descriptors among its listeners, and reserves some for the node."""

from __future__ import annotations

import resource
import sys
from collections.abc import Mapping
from typing import Any, Protocol

RESERVED = 400
"""Descriptors kept for the log, the peers and the operators; half of all if the limit is low."""
OPEN_MAX = 10_240
"""The highest limit that macOS always grants, although it reports no hard limit."""
GUARANTEED = 4
"""One descriptor in this many is divided equally among the listeners, so that a flood of
connections at one cannot lock clients out of the others.
"""


class DescriptorUser(Protocol):
    """The interface that `DescriptorBudget`, which divides file descriptors among listeners,
    requires of a listener.  `comitia.service.listener.Listener` implements it.
    """

    @property
    def max_clients(self) -> int:
        """The most clients that the listener accepts if there are enough descriptors."""

    @property
    def open_files(self) -> int:
        """The number of connections at this listener, including those still in a TLS handshake."""

    @property
    def strangers(self) -> Mapping[int, Any]:
        """The connections that have not authenticated yet, the oldest first."""


class DescriptorBudget:
    """Decides how many connections each listener of a member may open."""

    def __init__(self) -> None:
        self.ports: list[DescriptorUser] = []
        self.limit = sys.maxsize
        """The most connections that all listeners together may have."""

    @property
    def used(self) -> int:
        """The number of connections at all listeners."""
        return sum(port.open_files for port in self.ports)

    def request(self, port: DescriptorUser, clients: int) -> int:
        """Try to raise the limit of open files so that the listener `port` can have `clients`
        connections.

        Return the number of clients that the resulting limit allows, at most `clients`.
        """
        if port not in self.ports:
            self.ports.append(port)
        others = sum(each.max_clients for each in self.ports if each is not port)
        files = raise_limit(clients + others + RESERVED)
        self.limit = max(files - min(RESERVED, files // 2), 1)
        return min(clients, self.limit)

    def room(self, port: DescriptorUser) -> int:
        """Return how many more connections the listener `port` may open; negative if it has too
        many.
        """
        share = self.limit // (GUARANTEED * max(len(self.ports), 1))
        others = sum(max(each.open_files, share) for each in self.ports if each is not port)
        return self.limit - others - port.open_files


def raise_limit(wanted: int) -> int:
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
