"""All listeners of a member share one budget of file descriptors and buffer memory."""

import asyncio
import resource
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from comitia.node.flow_control import FlowControl
from comitia.service import client_budget, file_descriptors
from comitia.service.client_budget import STALLED_S, UNAUTHENTICATED_BYTES, ClientBudget
from comitia.service.connection import ClientConnection
from comitia.service.listener import Listener

MB = 1 << 20


class Client:
    def __init__(self, size, stranger=False):
        self.unread = self.unfinished = size
        self.stranger, self.address, self.aborted = stranger, "127.0.0.1:1", False

    def abort(self):
        self.aborted, self.unread, self.unfinished = True, 0, 0

    busy, shed_input = False, abort


@pytest.fixture
def member(monkeypatch):
    """A budget with pools of 100 MB, whose time passes when the test says so."""
    clock, timers = SimpleNamespace(now_s=0.0), []
    loop = SimpleNamespace(call_later=lambda _, call: timers.append(call) or call)
    monkeypatch.setattr(client_budget, "asyncio", SimpleNamespace(get_running_loop=lambda: loop))
    monkeypatch.setattr(client_budget, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    monkeypatch.setattr(
        client_budget, "memory_limit", lambda: client_budget.MEMORY_DIVISOR * 100 * MB
    )

    def wait(seconds):
        clock.now_s += seconds
        for _ in range(len(timers)):
            timers.pop(0)()

    made = ClientBudget()
    return SimpleNamespace(unread=made.unread, unfinished=made.unfinished, wait=wait, timers=timers)


def noted(pool, *clients):
    for client in clients:
        pool.note(client)
    return clients


def test_while_there_is_room_even_a_client_that_does_not_read_stays(member):
    (idle,) = noted(member.unread, Client(99 * MB))
    member.wait(3600)
    assert not idle.aborted


def test_beyond_the_limit_the_client_that_stopped_reading_goes_and_a_larger_reader_stays(member):
    reader, idle = noted(member.unread, Client(150 * MB), Client(20 * MB))
    for _ in range(10):
        reader.unread -= 1
        member.wait(STALLED_S / 2)
    assert (reader.aborted, idle.aborted) == (False, True)
    assert (member.unread.size, member.unread.disconnected) == (reader.unread, 1)


def test_a_client_that_waits_for_a_reply_has_not_stopped_sending(member):
    waiting, idle = noted(member.unfinished, Client(60 * MB), Client(60 * MB))
    waiting.busy = True
    member.wait(2 * STALLED_S)
    assert (waiting.aborted, idle.aborted) == (False, True)


def test_a_client_whose_input_is_shed_still_gets_its_reply():
    async def scenario():
        transport, connection = Mock(), ClientConnection(Listener(FlowControl()))
        transport.is_closing.return_value = False
        connection.connection_made(transport)
        connection.busy = True
        connection.data_received(b"a later request")
        connection.shed_input()
        await asyncio.sleep(0)
        assert not connection.unfinished
        connection.write(b"the reply")
        connection.busy = False
        connection.proceed()
        return [
            name
            for name, *_ in transport.method_calls
            if name in ("write", "write_eof", "abort", "close")
        ]

    assert asyncio.run(scenario()) == ["write", "write_eof"]


def test_a_single_reply_may_exceed_every_limit_while_its_client_reads(member):
    reader, small = noted(member.unread, Client(1000 * MB), Client(MB))
    for _ in range(10):
        reader.unread, small.unread = reader.unread - 1, small.unread - 1
        member.wait(STALLED_S / 2)
    assert not (reader.aborted or small.aborted)
    member.wait(2 * STALLED_S)
    assert reader.aborted


def test_a_reader_whose_buffer_is_always_refilled_counts_as_reading(member):
    (reader,) = noted(member.unread, Client(150 * MB))
    for _ in range(10):
        member.unread.progressed(reader)
        member.wait(STALLED_S / 2)
    assert not reader.aborted


def test_a_client_that_keeps_sending_stays_and_one_that_never_finishes_goes(member):
    silent, sender = noted(member.unfinished, Client(60 * MB), Client(60 * MB))
    for _ in range(10):
        sender.unfinished += 1
        member.wait(STALLED_S / 2)
    assert (silent.aborted, sender.aborted) == (True, False)


def test_a_burst_never_holds_much_more_than_twice_the_limit(member):
    clients = [Client(4 * MB) for _ in range(1000)]
    for count, client in enumerate(clients, 1):
        member.unread.note(client)
        assert sum(each.unread for each in clients[:count]) <= 204 * MB
    assert not clients[-1].aborted


def test_clients_that_have_not_authenticated_hold_little_and_displace_nobody(member):
    (known,) = noted(member.unfinished, Client(90 * MB))
    member.wait(3600)
    strangers = noted(member.unfinished, *(Client(MB, stranger=True) for _ in range(500)))
    assert sum(each.unfinished for each in strangers) <= 2 * UNAUTHENTICATED_BYTES
    member.wait(1)
    assert not known.aborted
    assert member.unfinished.size <= 100 * MB


def test_a_pool_that_holds_nothing_never_wakes_the_member(member):
    (client,) = noted(member.unread, Client(MB))
    client.unread = 0
    member.wait(1)
    assert (member.unread.size, member.timers) == (0, [])


def ports(monkeypatch, count, most_files):
    monkeypatch.setattr(resource, "getrlimit", lambda _: (most_files, most_files))
    shared, made = ClientBudget(), [Listener(FlowControl()) for _ in range(count)]
    for port in made:
        port.budget = shared
        port.max_clients = port.possible(port.max_clients)
    return made


def connect(port, count, strangers=False):
    for _ in range(count):
        connection = ClientConnection(port)
        connection.connection_made(Mock(get_extra_info=lambda _: None))
        port.note_stranger(connection.id, strangers)


@pytest.mark.heavy
def test_all_ports_together_leave_the_reserved_files_and_each_keeps_a_share(monkeypatch):
    flooded = ports(monkeypatch, 3, 1024)
    for port in flooded:
        connect(port, 1000)
    assert [len(port.connections) for port in flooded] == [520, 52, 52]
    assert flooded[0].budget.files.used == 1024 - file_descriptors.RESERVED


@pytest.mark.heavy
def test_a_client_takes_the_file_of_a_stranger_at_another_port(monkeypatch):
    flooded, other = ports(monkeypatch, 2, 1024)
    connect(flooded, 1000, strangers=True)
    connect(other, 300)
    assert (len(flooded.connections), len(other.connections), other.rejected) == (324, 300, 0)


@pytest.mark.parametrize(("granted", "soft"), [(10_240, 10_240), (1 << 20, 20_400)])
def test_a_system_that_grants_fewer_files_than_it_reports_gets_a_smaller_request(
    monkeypatch, granted, soft
):
    limits = [256, resource.RLIM_INFINITY]

    def setrlimit(_, wanted):
        if wanted[0] > granted:
            raise ValueError("current limit exceeds maximum limit")
        limits[:] = wanted

    monkeypatch.setattr(resource, "getrlimit", lambda _: tuple(limits))
    monkeypatch.setattr(resource, "setrlimit", setrlimit)
    shared = file_descriptors.DescriptorBudget()
    for port in Listener(FlowControl()), Listener(FlowControl()):
        shared.request(port, 10_000)
    assert limits == [soft, resource.RLIM_INFINITY]
    assert shared.limit == soft - file_descriptors.RESERVED


def test_a_port_reads_ahead_of_unread_replies_only_within_half_of_the_budget():
    class Pipelining(ClientConnection):
        pipelines = True

    async def scene():
        port, transport = Listener(FlowControl()), Mock(get_extra_info=lambda _: None)
        transport.get_write_buffer_size.return_value = 0
        port.budget.unfinished.limit = 8 * MB
        (client := Pipelining(port)).connection_made(transport)
        client.pause_writing()
        for _ in range(4):
            transport.pause_reading.assert_not_called()
            client.data_received(bytes(MB))
        transport.pause_reading.assert_called_once()
        transport.abort.assert_not_called()

    asyncio.run(scene())


def test_a_connection_counts_while_its_client_does_not_read_and_no_longer_when_it_is_gone():
    async def scene():
        port = Listener(FlowControl())
        connection = ClientConnection(port)
        transport = Mock(get_extra_info=lambda _: None, get_write_buffer_size=lambda: MB)
        connection.connection_made(transport)
        connection.pause_writing()
        connection.data_received(bytes(100_000))
        await asyncio.sleep(0)
        assert (port.budget.unread.size, port.budget.unfinished.size) == (MB, 100_000)
        connection.connection_lost(None)
        assert (port.budget.unread.size, port.budget.unfinished.size) == (0, 0)

    asyncio.run(scene())
