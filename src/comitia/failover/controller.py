"""A controller's work.  The leader observes, plans, commits and acts; the others only vote on
whether they reach the primary.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from msgspec.structs import replace

from comitia.errors import Error
from comitia.failover.agent import PROBE_S, Agent, WriteProbe, monotonic_ms
from comitia.failover.hook import HookFailed, run_hook
from comitia.failover.link import Link, wait
from comitia.failover.machine import Claim, Commit, Entry, TopologyMachine, Vote, command_of
from comitia.failover.planning.actions import Decision, Plan
from comitia.failover.planning.observation import Tracker
from comitia.failover.planning.planner import Planner, Refused
from comitia.failover.planning.topology import Topology
from comitia.failover.servers.connection import ConnectionLost, ServerError
from comitia.failover.settings import Settings
from comitia.machines.state_machine import Command
from comitia.service.cluster_info import ClusterInfo
from comitia.service.replicated import ReplicatedService
from comitia.system.logging import Logger

TICK_S = 0.05

log = Logger("comitia.mysql")


class LeadershipLost(Error):
    """The log has not confirmed that this controller leads."""


class ControllerLog:
    """The controllers' replicated log, for coroutines."""

    def __init__(self, service: ReplicatedService, machine: TopologyMachine) -> None:
        self.service, self.machine = service, machine

    async def write(self, entry: Entry) -> int:
        """Commit `entry`; return the state's version, or 0 if it may have had no effect."""
        return await self._execute(self.service.write, command_of(entry))

    async def claim(self) -> int:
        """Return the newest claim of leadership, by a linearizable read; 0 if that fails."""
        return await self._execute(self.service.read, [b"MYSQL"])

    async def _execute(self, call: Callable[..., None], command: Command) -> int:
        replies: asyncio.Queue[Sequence[object]] = asyncio.Queue()
        call([command], sum(map(len, command)), replies.put_nowait)
        (reply,) = await replies.get()
        return reply if isinstance(reply, int) else 0


class Leader:
    """The work of a controller from its claim of leadership until it loses that."""

    def __init__(
        self, settings: Settings, replicated: ControllerLog, cluster: ClusterInfo, claim: int
    ) -> None:
        self._settings, self._log, self._cluster, self._claim = settings, replicated, cluster, claim
        self._tracker = Tracker(settings.policy, monotonic_ms())
        self.agents = {
            name: Agent(name, settings, self._tracker, self._confirm, self._report)
            for name in settings.servers
        }
        self.write_probe = WriteProbe(settings, self._tracker)
        self.plan = Plan()
        """The newest plan."""
        self.intentions: dict[str, None] = {}
        """In a dry run, what the controller would have done."""
        self._imagined = replicated.machine.state.topology
        self._deciding = asyncio.Lock()
        self.wakeup = asyncio.Event()
        self._lost = False

    @property
    def topology(self) -> Topology:
        """The committed topology; in a dry run, the one that would have been committed."""
        return self._imagined if self._settings.dry_run else self._log.machine.state.topology

    def planner(self) -> Planner:
        """Return the planner for what is known now."""
        policy, topology, cluster = self._settings.policy, self.topology, self._cluster
        votes, voters = self._log.machine.state.votes, cluster.view.voters
        agreeing = [id for id in cluster.connected if votes.get(id) == topology.primary]
        confirmed = 2 * len({cluster.id, *agreeing}.intersection(voters)) > len(voters)
        now_ms = monotonic_ms()
        stuck = now_ms - self.write_probe.succeeded_ms >= policy.stuck_ms
        survey = self._tracker.survey(now_ms, confirmed, stuck)
        # Times in the topology must mean the same to the next leader.
        return Planner(topology, replace(survey, now_ms=self._log.service.host.now_ms()), policy)

    async def run(self) -> None:
        """Lead until another controller does.  Raises LeadershipLost, in an ExceptionGroup."""
        async with asyncio.TaskGroup() as tasks:
            for agent in self.agents.values():
                tasks.create_task(agent.run())
            tasks.create_task(self._while_serving(self.write_probe.run))
            tasks.create_task(self._while_serving(self._ping))
            if self._settings.hook:
                tasks.create_task(self._while_serving(self._announce))
            while self._log.service.leads and self._log.machine.state.claim == self._claim:
                async with self._deciding:
                    if self._lost:
                        break
                    await self._step()
                await wait(self.wakeup, PROBE_S)
            raise LeadershipLost

    async def _step(self) -> None:
        planner = self.planner()
        plan = planner.plan()
        if plan.obstacle and not self.plan.obstacle:
            log.warning("waiting", reason=plan.obstacle)
        self.plan = plan
        if plan.decision is not None:
            await self._commit(plan.decision)
        for action in plan.actions:
            if self._settings.dry_run:
                self._intend(str(action))
            else:
                self.agents[action.server].submit(action)
        topology = self.topology
        idle = self._settings.dry_run or topology.paused or topology.change is not None
        # A probe that cannot reach the primary says nothing about its disk.
        if idle or planner.unreachable(topology.primary):
            self.write_probe.succeeded_ms = monotonic_ms()

    async def _commit(self, decision: Decision) -> None:
        if self._settings.dry_run:
            self._intend(f"record: {decision.text}")
            self._imagined = decision.topology
            return
        # If the outcome is unknown, the entry may still take effect.  Only a new claim voids it.
        self._lost = True
        if not await self._log.write(Commit(self._log.machine.state.version, decision)):
            raise LeadershipLost
        self._lost = False
        log.info(decision.text)
        self.write_probe.succeeded_ms = monotonic_ms()  # the decision may be what writes waited for
        self.wakeup.set()
        for agent in self.agents.values():
            agent.last_action = None
            agent.hurry()

    def _intend(self, text: str) -> None:
        if text not in self.intentions:
            self.intentions = dict.fromkeys([*self.intentions, text][-50:])
            log.info("dry run", would=text)

    async def request(self, ask: Callable[[Planner], Plan], dry_run: bool) -> str:
        """Commit the decision that `ask` returns, and return its text.

        Raises Refused and LeadershipLost.
        """
        async with self._deciding:
            if self._lost:
                raise LeadershipLost
            decision = ask(self.planner()).decision
            assert decision is not None
            if self._settings.dry_run and not dry_run:
                raise Refused("the controllers run with --dry-run, and change nothing")
            if not dry_run:
                await self._commit(decision)
            return decision.text

    async def _confirm(self) -> None:
        if await self._log.claim() != self._claim:
            raise LeadershipLost

    def _report(self, lost: bool) -> None:
        self.wakeup.set()
        if lost:
            for agent in self.agents.values():
                agent.hurry()

    async def _while_serving(self, work: Callable[[str], Coroutine[Any, Any, None]]) -> None:
        """Run `work` with the name of each primary, for as long as that takes writes."""

        def serving() -> tuple[str, int]:
            topology = self.topology
            idle = self._settings.dry_run or topology.paused
            active = topology.serving in self.agents and not idle
            return topology.serving if active else "", topology.epoch

        while True:
            current = serving()
            async with asyncio.TaskGroup() as tasks:
                task = tasks.create_task(work(current[0])) if current[0] else None
                while serving() == current:
                    await asyncio.sleep(TICK_S)
                if task is not None:
                    task.cancel()

    async def _ping(self, primary: str) -> None:
        """Tell a primary whose probes hang, as on a full disk, from one that is cut off.

        Its replicas get heartbeats in both cases, but only the first must be replaced.
        """
        while True:
            with contextlib.suppress(ConnectionLost, ServerError):  # its agent reports those
                async with Link(self._settings.servers[primary], self._settings.login) as link:
                    while True:
                        await link.call(link.connection.run, "DO 0")
                        self._tracker.pinged(primary, monotonic_ms())
                        await asyncio.sleep(PROBE_S)
            await asyncio.sleep(PROBE_S)

    async def _announce(self, primary: str) -> None:
        while True:
            try:
                return await run_hook(self._settings, "primary", primary)
            except HookFailed as error:
                log.warning("the hook has failed", reason=str(error))
                await asyncio.sleep(5)


class Controller:
    """Leads while this member leads the cluster, and votes otherwise."""

    def __init__(self, settings: Settings, replicated: ControllerLog, cluster: ClusterInfo) -> None:
        self._settings, self._log, self._cluster = settings, replicated, cluster
        self.leader: Leader | None = None
        self._answered_ms, self._refused = monotonic_ms(), False
        self._probed = asyncio.Event()

    async def run(self) -> None:
        """Work until this task is cancelled."""
        service = self._log.service
        while True:
            if not service.leads:
                await self._vote()
            elif claim := await self._log.write(Claim()):
                self.leader = Leader(self._settings, self._log, self._cluster, claim)
                try:
                    await self.leader.run()
                except* LeadershipLost:
                    log.info("this controller no longer acts on the servers")
                finally:
                    self.leader = None
            else:
                await asyncio.sleep(TICK_S)

    async def _vote(self) -> None:
        """Keep this controller's vote up to date, until it leads or the primary changes."""
        machine, id = self._log.machine, self._cluster.id
        primary = machine.state.topology.primary
        self._answered_ms, self._refused = monotonic_ms(), False
        async with asyncio.TaskGroup() as tasks:
            probe = tasks.create_task(self._probe(primary))
            while not self._log.service.leads and machine.state.topology.primary == primary:
                silent = monotonic_ms() - self._answered_ms >= self._settings.policy.silence_ms
                vote = primary if self._refused or silent else ""
                outdated = machine.state.votes.get(id, "") != vote
                if outdated and self._log.service.takes_writes:
                    await self._log.write(Vote(id, vote))
                await wait(self._probed, TICK_S)
            probe.cancel()

    async def _probe(self, primary: str) -> None:
        while primary in self._settings.servers:
            connected = False
            try:
                async with Link(self._settings.servers[primary], self._settings.login) as link:
                    while True:
                        await link.call(link.connection.run, "DO 0")
                        self._answered_ms, self._refused, connected = monotonic_ms(), False, True
                        await link.idle(PROBE_S, asyncio.Event())
            except ConnectionLost as error:
                self._refused = error.refused
            except ServerError:
                self._answered_ms, self._refused = monotonic_ms(), False
            self._probed.set()
            # A dying process may accept one more connection; the next attempt is refused.
            if not connected:
                quick = not self._refused and monotonic_ms() - self._answered_ms < 2000 * PROBE_S
                await asyncio.sleep(TICK_S if quick else PROBE_S)
