"""A term can outlast any garbage collection, so its objects must form no cycle after its end."""

from __future__ import annotations

import asyncio
import gc
import weakref
from types import SimpleNamespace

from comitia.failover.controller import Controller, ControllerLog, Leader
from comitia.failover.local.servers import APPLICATION
from comitia.failover.machine import TopologyMachine
from comitia.failover.planning.topology import Policy
from comitia.failover.settings import Settings
from comitia.system.addresses import Address
from comitia.system.gc import paused
from comitia.system.ports import free_ports


def test_a_controller_frees_a_term_whose_objects_have_grown_old(monkeypatch):
    monkeypatch.setattr(Leader, "_step", lambda self: asyncio.sleep(0))
    machine = TopologyMachine()
    service = SimpleNamespace(leads=True, usable=1, takes_writes=False)
    service.write = lambda commands, size, reply: reply(machine.apply(commands))
    servers = {"db1": Address("127.0.0.1", *free_ports(1))}
    settings = Settings("shop", servers, APPLICATION, Policy(servers=("db1",)))
    controller = Controller(settings, ControllerLog(service, machine), SimpleNamespace(id=1))

    async def lead_once():
        running = asyncio.create_task(controller.run())
        while not (controller.leader and controller.leader.agents["db1"].trouble):
            await asyncio.sleep(0.01)
        leader = weakref.ref(controller.leader)
        gc.collect(1)  # later collections of this generation leave the survivors alone
        service.leads = False
        controller.leader.wakeup.set()
        while controller.leader:
            await asyncio.sleep(0.01)
        gc.collect(1)
        while leader() is not None:  # a link's thread may still hold its last error
            await asyncio.sleep(0.01)
        running.cancel()

    with paused():
        asyncio.run(asyncio.wait_for(lead_once(), 60))
