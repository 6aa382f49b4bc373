"""Every client gets away from a member that cannot serve; in virtual time.  `-s` prints the times.

The table has a row for each client (`client_rows.py`) and a column for each state of a member
(`member_states.py`).  In each cell, one program is connected before the member goes bad, and a new
one starts afterwards.  Both list the bad member first, and make concurrent requests.
"""

from __future__ import annotations

import asyncio
import inspect
import random
from functools import partial
from importlib import import_module

import pytest
import simulated_threads
from client_rows import ROWS
from member_states import STATES

from comitia.cluster_sim import network
from comitia.cluster_sim.blocking import run_blocking
from comitia.cluster_sim.cluster import Hardware
from comitia.cluster_sim.plan import Plan
from comitia.protocols import load

simulation = import_module("comitia.cluster_sim.run")

SETTINGS = {"options": {"election_timeout_ms": 1000, "heartbeat_ms": 250}}
"""Few heartbeats save CPU time."""
WORKERS, PAUSE_S = 6, 3.0
TIMEOUTS = 4
"""After this many of its timeouts, a client has settled: no request fails or is slow any more."""
SLOW_S = 0.5
NEW_AFTER_S, WATCHED_S = 8, 35


async def call(function, *arguments):
    if inspect.iscoroutinefunction(function):
        return await function(*arguments)
    return await run_blocking(partial(function, *arguments))


class Program:
    """Connects, and lets its workers make requests until the run ends."""

    def __init__(self, name, world, row, addresses):
        self.name, self._world, self._row = name, world, row
        self.since_s = self.troubled_s = world.now
        self.trouble, self.errors, self._pending = "", 0, {"the start": world.now}
        self._task = asyncio.create_task(self._run(addresses))

    async def _run(self, addresses):
        while not (request := await self._timed("the start", self._row.connect, addresses)):
            await asyncio.sleep(SLOW_S)
        await asyncio.gather(*(self._work(request, f"{self.name}{n}") for n in range(WORKERS)))

    async def _work(self, request, worker):
        while True:
            await self._timed(worker, request, worker)
            is_calm = self._world.now > max(self.since_s, self.troubled_s) + 2 * PAUSE_S
            await asyncio.sleep(random.uniform(0, PAUSE_S * (5 if is_calm else 1)))

    async def _timed(self, who, function, argument):
        self._pending[who] = self._world.now
        try:
            result = await call(function, argument)
        except Exception as error:  # noqa: BLE001 - each library has its own
            result, self.errors = None, self.errors + 1
            self._note(f"{who} has failed: {error!r}")
        else:
            self._note_if_slow(who)
        del self._pending[who]
        return result

    def _note_if_slow(self, who):
        if (taken_s := self._world.now - self._pending[who]) > SLOW_S:
            self._note(f"{who} has taken {taken_s:.1f} s")

    def _note(self, trouble):
        self.troubled_s, self.trouble = self._world.now, trouble
        self._world.note("client", trouble)

    def settled_after_s(self):
        for who in self._pending:
            self._note_if_slow(who)
        return max(0, self.troubled_s - self.since_s)


def record_visits(world, machine):
    """Return a list that gets all that clients send to `machine` from now on."""
    visits = []

    def write(endpoint, data, write=network.Endpoint.write):
        if endpoint.process.machine is world.clients and endpoint.peer.process.machine is machine:
            visits.append(bytes(data))
        write(endpoint, data)

    network.Endpoint.write = write
    return visits


async def run_cell(row, state, cluster):
    world, (enter, role) = cluster.world, STATES[state]
    simulated_threads.install(world)
    random.shuffle = lambda hosts: None  # kazoo must begin with the bad member too
    for id in cluster.ids:
        cluster.start(id)
    bad = leader = await cluster.wait_until_healthy()
    if role != "leader":
        bad = min({*cluster.ids} - {leader}) if role == "follower" else cluster.add_machine()
    addresses = [cluster.address(row.service, id) for id in dict.fromkeys([bad, *cluster.ids])]
    connected = Program("connected", world, row, addresses)
    await asyncio.sleep(PAUSE_S)
    assert not connected.errors, connected.trouble

    await enter(cluster, bad)
    world.note("fault", f"n{bad}: {state}")
    connected.since_s = world.now
    await asyncio.sleep(NEW_AFTER_S)
    new = Program("new", world, row, addresses)
    await asyncio.sleep(TIMEOUTS * row.timeout_s)
    visits = record_visits(world, cluster.machine(bad))
    await asyncio.sleep(WATCHED_S)

    for each in connected, new:
        print(f" {each.name}: {each.settled_after_s():.1f} s, {each.errors} errors;", end="")
    for each in connected, new:
        assert each.settled_after_s() <= TIMEOUTS * row.timeout_s, each.trouble
    assert len(visits) <= row.visits, visits[-1]


def cells():
    """Yield all cells; CI runs each state with some rows, and each row in some states."""
    for row_number, row in enumerate(ROWS):
        for number, state in enumerate(STATES, row_number):
            yield pytest.param(row, state, marks=[pytest.mark.campaign] if number % 5 else [])


@pytest.mark.slow
@pytest.mark.parametrize(("row", "state"), [*cells()])
def test_a_client_is_soon_served_again_and_stays_away(row, state, monkeypatch):
    scenario = partial(run_cell, ROWS[row], state)
    # The usual course of a run would wait for the bad member to recover.
    monkeypatch.setattr(simulation, "_main", lambda plan, cluster, *_: scenario(cluster))
    plan = Plan(0, None, 3, 0, Hardware(), SETTINGS, (), 0)
    result = simulation.run(load("raft"), plan, scenario)
    if result.violation is not None:
        log = "\n".join(map(str, result.log))
        pytest.fail(f"{result.violation.text}\n{log}", pytrace=False)
