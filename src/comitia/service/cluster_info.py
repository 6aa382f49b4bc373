"""The only way from a front end to the running node: the `ClusterInfo` that its host offers."""

from __future__ import annotations

from typing import Protocol

from comitia.node.admin.cluster_info import ClusterInfo
from comitia.node.application_interface import HostAPI

__all__ = ["ClusterInfo", "ServingHost"]


class ServingHost(HostAPI, Protocol):
    """The host, for the code that opens front ends."""

    def cluster_info(self) -> ClusterInfo:
        """Return the cluster as this member sees it."""
