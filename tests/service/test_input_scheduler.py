"""A busy member handles short input first, and is fair to all listeners and connections."""

import asyncio
from collections import Counter
from itertools import count
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from comitia.node.flow_control import (
    MAX_COMMANDS,
    MAX_IN_FLIGHT_BYTES,
    MIN_IN_FLIGHT_BYTES,
    TARGET_WORK_S,
    FlowControl,
)
from comitia.service import input_scheduler
from comitia.service.client_budget import ClientBudget
from comitia.service.connection import ClientConnection
from comitia.service.listener import Listener

LIMIT = 400_000


class Member:
    """Two ports, whose clients' bytes are commands until the test answers them."""

    def __init__(self):
        self.intake, budget = FlowControl(), ClientBudget()
        self.intake.limit = LIMIT
        self.ports = Listener(self.intake), Listener(self.intake)
        for port in self.ports:
            port.budget = budget
        self.in_flight = []

    def connect(self, port):
        client = Client(self.ports[port], self)
        client.connection_made(Mock(get_extra_info=lambda _: None))
        return client

    async def answer(self):
        answered, self.in_flight = self.in_flight, []
        for client, size in answered:
            self.intake.answered(1, size)
            client.busy = False
            client.proceed()
        for _ in range(3):
            await asyncio.sleep(0)


class Client(ClientConnection):
    def __init__(self, port, member):
        super().__init__(port)
        self.member, self.taken = member, b""

    def take(self, data):
        self.taken += data
        self.busy = True
        self.intake.add_commands(1, len(data))
        self.member.in_flight.append((self, len(data)))


@pytest.fixture(autouse=True)
def input_takes_no_time(monkeypatch):
    monkeypatch.setattr(input_scheduler, "SLICE_S", 3600)


def flooded(clients=50):
    member = Member()
    flooders = [member.connect(0) for _ in range(clients)]
    for client in flooders:
        client.data_received(bytes(range(256)) * 1000)
    assert member.intake.full
    return member, flooders


async def fill_beyond_the_limit():
    member = Member()
    member.connect(0).data_received(bytes(LIMIT // 2))
    member.connect(0).data_received(bytes(LIMIT // 2 - 1))
    member.connect(0).data_received(bytes(LIMIT // 2))
    return member.intake.size


def test_a_nearly_full_member_takes_only_one_more_slice():
    assert LIMIT < asyncio.run(fill_beyond_the_limit()) <= LIMIT + input_scheduler.BULK


def test_a_ping_or_renewal_at_any_port_waits_for_no_flood():
    async def scene():
        member, _ = flooded()
        for port in 0, 1:
            client = member.connect(port)
            client.data_received(b"renew")
            assert client.taken == b"renew"

    asyncio.run(scene())


def test_one_client_of_another_service_gets_as_many_turns_as_fifty_that_flood():
    async def scene():
        member, _ = flooded()
        other = member.connect(1)
        other.data_received(bytes(input_scheduler.FIRST))
        assert other.taken == b""
        await member.answer()
        assert len(other.taken) == input_scheduler.FIRST

    asyncio.run(scene())


def test_every_flooding_client_gets_its_turns_and_all_its_bytes_are_taken_in_order():
    async def scene():
        member, flooders = flooded()
        turns = Counter()
        for rounds in count():
            assert member.intake.size <= 2 * LIMIT
            turns.update(client for client, _ in member.in_flight)
            assert rounds < 4 or len(turns) == len(flooders)
            if not member.in_flight:
                break
            await member.answer()
        assert {client.taken for client in flooders} == {bytes(range(256)) * 1000}

    asyncio.run(scene())


def test_input_that_needs_no_log_lets_the_loop_run_between_clients(monkeypatch):
    monkeypatch.setattr(input_scheduler, "SLICE_S", 0.01)
    monkeypatch.setattr(input_scheduler, "time", SimpleNamespace(perf_counter=lambda: float("inf")))

    async def scene():
        member, taken = Member(), []
        for client in [member.connect(0) for _ in range(5)]:
            client.take = taken.append
            client.data_received(bytes(10_000))
        for passes in range(1, 6):
            assert len(taken) == passes
            await asyncio.sleep(0)

    asyncio.run(scene())


def test_the_limit_follows_the_cost_of_commands_in_both_directions():
    intake = FlowControl()
    intake.record_execution(100_000, TARGET_WORK_S)
    assert intake.limit == pytest.approx(100_000, abs=1)
    intake.record_execution(10, 5.0)
    assert intake.limit == MIN_IN_FLIGHT_BYTES
    for _ in range(12):
        intake.record_execution(intake.limit, intake.limit * 1e-10)
    assert intake.limit == MAX_IN_FLIGHT_BYTES


@pytest.mark.parametrize("size", [5000, 1 << 20])
def test_one_large_value_does_not_admit_a_burst_of_expensive_commands(size):
    intake = FlowControl()
    intake.record_execution(5000, TARGET_WORK_S)
    intake.record_execution(size, 0.0005)
    for _ in range(5):
        intake.record_execution(30, 0.0005)
    assert 5000 < intake.limit <= 10_000


def test_very_many_small_commands_fill_a_member_that_does_not_know_their_cost_yet():
    async def scene():
        intake = FlowControl()
        intake.add_commands(MAX_COMMANDS + 1, 1000)
        assert intake.full
        intake.answered(1, 0)
        assert not intake.full

    asyncio.run(scene())
