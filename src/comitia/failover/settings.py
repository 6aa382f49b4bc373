"""The settings of a controller, besides those that every cluster member has."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from comitia.failover.planning.topology import Policy
from comitia.failover.servers.connection import Login
from comitia.system.addresses import Address


@dataclass(frozen=True)
class Settings:
    """Which servers a controller watches, and how."""

    name: str
    """The name of the group of servers."""
    servers: Mapping[str, Address]
    login: Login
    policy: Policy
    hook: str = ""
    """A program that restarts and rebuilds servers, and learns of each new primary."""
    dry_run: bool = False
