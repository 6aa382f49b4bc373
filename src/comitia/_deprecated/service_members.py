"""Released members of exported services and servers, whose work other parts now do."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from comitia.service.cluster_info import ClusterInfo


class ReleasedServerMembers:
    """Forwarders for an exported subclass of `comitia.service.server.Server`."""

    async def open(self: Any, host: Any, listen: Any) -> None:
        """Use `serve`."""
        await self.serve(host, ClusterInfo(host), listen)

    @property
    def leases(self: Any) -> Any:
        """Use `application.leases`; a service without a log has none."""
        return getattr(self.application, "leases", None)


class ReleasedListenerMembers:
    """Forwarders for an exported subclass of `comitia.service.listener.Listener`."""

    async def open(self: Any, host: Any, listen: Any) -> None:
        """Use `join` and `serve`."""
        if self._cluster is None:
            self.join(ClusterInfo(host))
        await self.serve(listen)


class ReleasedServiceMembers:
    """Forwarders for an exported subclass of `comitia.service.replicated.ReplicatedService`."""

    @property
    def sql_queries(self: Any) -> Any:
        """Use `channel`."""
        return self.channel(b"V", b"W")

    @property
    def lease_queries(self: Any) -> Any:
        """The recovery of leases has this channel now."""
        recovery = self._lease_recovery
        return self.channel(b"L", b"T") if recovery is None else recovery._queries

    def content_report(self: Any) -> Any:
        """Use `contents.report`."""
        return self.contents.report()

    async def compare_contents(self: Any) -> Any:
        """Use `contents.compare`."""
        return await self.contents.compare()

    @property
    def stalled(self: Any) -> Mapping[str, Any]:
        """Use `stalls.reports`."""
        return dict(self.stalls.reports)

    def stall(self: Any, service: str, reason: str) -> None:
        """Use `stalls.stall`."""
        self.stalls.stall(service, reason)

    async def skip_command(self: Any, service: str, command: str, discard: int = 0) -> None:
        """Use `stalls.skip_command`."""
        await self.stalls.skip_command(service, command, discard)

    @property
    def placements(self: Any) -> Any:
        """Use `placement.current`."""
        return self.sessions.placements

    @property
    def has_placements(self: Any) -> bool:
        """Use `placement.is_supported`."""
        return bool(self.placement.is_supported)

    async def change_placements(self: Any, change: Callable[[Any], Any]) -> None:
        """Use `placement.change`."""
        await self.placement.change(change)

    def isolate_failures(self: Any, host: Any) -> None:
        """Use `build_features`."""
        self.build_features(host)

    def check_contents(self: Any, host: Any) -> None:
        """Use `start_features`."""
        self.start_features(host)

    def resumed(self: Any) -> None:
        """The service does this itself when a stalled machine has caught up."""
        self._resumed()

    @property
    def is_replying(self: Any) -> bool:
        """Use `replies.is_replying`."""
        return bool(self.replies.is_replying)

    def abandon_replies(self: Any, count: int) -> None:
        """Use `replies.abandon`."""
        self.replies.abandon(count)
