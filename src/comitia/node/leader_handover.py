"""Transfers leadership away from a leader that cannot do its work well, or that is stopping.

Members report the state of their disks once a second (`PeerReport`), and the leader checks these
reports once a second.  It hands over only to a voter that has kept up with the log and has a better
disk.  If all disks are full, or equally slow, the leader stays.

To prevent flapping, a slow leader hands over only if the slowness lasts and the other disk is
several times as fast.  Slowness during a snapshot does not count.

A stopping leader hands over as well: otherwise all clients would wait for an election.  So does
one with damaged data, at once: it can neither expire leases nor send snapshots.

A leader with unavailable services hands over to a voter with fewer of them, and one that applies
nothing to any voter that does.  Each such step lowers that number, so the leadership comes to rest
even if all members are in trouble.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections import deque
from typing import TYPE_CHECKING

from comitia.kernel import NodeId, Replica
from comitia.node.admin.admin_requests import OperationRefused
from comitia.node.transport.peer_status import PeerReport
from comitia.system.logging import Logger
from comitia.system.periodic import aligned_delay

if TYPE_CHECKING:
    from comitia.node.delivery import Delivery

CHECK_S = 1.0
FULL_CHECKS = 3
"""A leader hands over after this many checks of a full disk, so that peers can report theirs."""
IMPAIRED_CHECKS = 3
"""A voter must have had fewer unavailable services in this many checks in a row.  A cause that
hits all members has reached it by then.
"""
SLOW_CHECKS = 20
"""A leader hands over after this many checks in a row have found its disk slow under writes."""
MIN_SPEEDUP, MIN_GAIN_MS = 4.0, 5.0
"""A leader hands over only to a disk that is `MIN_SPEEDUP` times as fast, and `MIN_GAIN_MS` faster.
"""
TRANSFER_TIMEOUT_S = 15.0
LEAVE_TIMEOUT_S = 1.0
"""How long a stopping leader tries to hand over; the other members may be stopping, too."""
LEAVE_POLL_S = 0.005

log = Logger("comitia.host")


class LeaderHandover:
    """Monitors the leader's disk and services, and transfers leadership to a better peer."""

    def __init__(self, host: Delivery) -> None:
        self._host = host
        self._task: asyncio.Task[None] | None = None
        self._full_checks = self._slow_checks = 0  # checks in a row
        self._healthier_checks: dict[NodeId, int] = {}  # the same, for each voter that serves more
        self._sync_count = 0
        self._recent_commits: deque[int] = deque([0], maxlen=3)  # the results of the last checks
        self.count = 0
        """How often this member has handed over because of its disk or its services."""

    def start(self) -> None:
        """Start the periodic check of the leader's disk, if the protocol has a leader."""
        if isinstance(self._host.node, Replica):
            self._task = asyncio.create_task(self._watch())

    async def close(self) -> None:
        """Stop the periodic check of the leader's disk."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])

    async def leave(self) -> None:
        """Transfer leadership to another voter if possible, because this member is about to stop.

        Call this at the start of a shutdown, while clients are still served.
        """
        host = self._host
        if self._task is None or host.view.leader != host.id or host.storage.stuck is not None:
            return
        if host.failure.done() or host.restart_needed.is_set():
            return  # the node takes no steps any more
        if not (candidates := self._candidate_sync_ms()):
            return
        to = self._best_candidate(candidates)
        with contextlib.suppress(OperationRefused, TimeoutError):
            async with asyncio.timeout(LEAVE_TIMEOUT_S):
                await host.operations.transfer(to)
                while host.view.leader in (None, host.id) and to in host.links.connected:
                    await asyncio.sleep(LEAVE_POLL_S)

    async def _watch(self) -> None:
        behind = True
        while True:
            await asyncio.sleep(aligned_delay(CHECK_S))
            if behind and self._host.caught_up:
                behind = False
                log.info("caught up", node=self._host.id, applied=self._host.applied)
            if (handover := self.check()) is not None:
                await self._hand_over(*handover)

    async def _hand_over(self, to: NodeId, reason: str) -> None:
        log.warning("handing over", to=to, reason=reason)
        self._full_checks = self._slow_checks = 0
        try:
            async with asyncio.timeout(TRANSFER_TIMEOUT_S):
                await self._host.operations.transfer(to)
        except (OperationRefused, TimeoutError) as error:
            log.warning("not handed over", to=to, reason=str(error) or "no answer in time")
        else:
            self.count += 1

    def check(self) -> tuple[NodeId, str] | None:
        """Check whether this member should give up leadership.

        Return (the member that should take over, the reason), or None if no transfer is called for.
        """
        host = self._host
        storage, view = host.storage, host.view
        self._recent_commits.append(view.committed)
        previous_syncs, self._sync_count = self._sync_count, storage.syncs.count
        healthier, self._healthier_checks = self._healthier_checks, {}
        if view.leader != host.id or storage.stuck is not None:  # a stuck node cannot transfer
            self._full_checks = self._slow_checks = 0
            return None
        candidates = self._candidate_sync_ms()
        if host.repair.damaged and candidates:
            return self._best_candidate(candidates), "its data are damaged"
        self._full_checks = self._full_checks + 1 if storage.space_warning is not None else 0
        if storage.space_warning is not None and self._full_checks >= FULL_CHECKS and candidates:
            return self._best_candidate(candidates), storage.space_warning
        unavailable_here = math.inf if host.backlog.stuck else len(host.application.unavailable)
        unavailable = {id: len(host.unavailable_at(id)) for id in candidates}
        self._healthier_checks = {
            id: healthier.get(id, 0) + 1 for id in candidates if unavailable[id] < unavailable_here
        }
        if ready := {
            id: candidates[id]
            for id, checks in self._healthier_checks.items()
            if checks >= IMPAIRED_CHECKS
        }:
            self._healthier_checks = {}
            services = "the log" if host.backlog.stuck else ", ".join(host.application.unavailable)
            return self._best_candidate(ready), f"it does not apply the commands of {services}"
        candidates = {
            id: sync_ms
            for id, sync_ms in candidates.items()
            if sync_ms and unavailable[id] <= unavailable_here
        }
        own_ms = host.sync_ms
        to = min(candidates, key=lambda id: (candidates[id], id), default=host.id)
        fastest_ms = candidates.get(to, own_ms)
        slow = own_ms > MIN_SPEEDUP * fastest_ms and own_ms - fastest_ms > MIN_GAIN_MS
        if not slow or previous_syncs == self._sync_count or host.compaction.running:
            self._slow_checks = 0
            return None
        self._slow_checks += 1
        if self._slow_checks < SLOW_CHECKS:
            return None
        return to, f"syncs take {own_ms:.1f} ms here and {fastest_ms:.1f} ms there"

    def _best_candidate(self, candidates: dict[NodeId, float]) -> NodeId:
        return min(
            candidates, key=lambda id: (len(self._host.unavailable_at(id)), candidates[id], id)
        )

    def _candidate_sync_ms(self) -> dict[NodeId, float]:
        """Return the fsync latency in ms of each voter that could take over: it is connected,
        accepts writes and has kept up with the log.
        """
        host = self._host
        return {
            id: report.sync_ms
            for id, report in host.links.reports.items()
            if id in host.view.voters
            and id in host.links.connected
            and report.disk is None
            and not (report.damaged or report.stuck)
            and self.kept_up(report)
        }

    def kept_up(self, report: PeerReport) -> bool:
        """Return whether the peer that sent the status `report` keeps up with the log.

        This member samples its own commit index at each periodic `check`.  A peer keeps up if it
        has committed at least as much as this member had two samples ago.
        """
        return report.committed >= self._recent_commits[0]
