"""How members close the connections of clients, in virtual time."""

import asyncio
import contextlib

import pytest
from scenario_helpers import redis_at

from comitia.clients.couchdb import CouchClient
from comitia.clients.errors import RequestRefused
from comitia.clients.redis import RedisConnection
from comitia.clients.streams import open_stream
from comitia.node.flow_control import MIN_IN_FLIGHT_BYTES
from comitia.service.connection import MAX_LINGER_S
from comitia.torture.redis.random_commands import draw_command, templates
from comitia.torture.redis.random_mix import SERVER
from comitia.torture.templates import expand

TOO_LARGE = b"POST /db/execute HTTP/1.1\r\nHost: localhost\r\nContent-Length: 999999999\r\n\r\n"


@pytest.mark.heavy
def test_a_slow_client_can_finish_a_refused_request_but_cannot_send_for_ever(simulated):
    async def scenario(cluster):
        reader, writer = await open_stream(cluster.address("sql", 1), None)

        async def send(seconds):
            for _ in range(int(2 * seconds)):
                writer.write(bytes(1000))
                await writer.drain()
                await asyncio.sleep(0.5)

        with contextlib.closing(writer):
            writer.write(TOO_LARGE)
            await send(MAX_LINGER_S - 1)
            assert (await reader.read()).startswith(b"HTTP/1.1 413")
            with pytest.raises(ConnectionError):
                await send(5)

    simulated(scenario, seeds=1)


@pytest.mark.heavy
def test_a_member_reads_on_after_it_refuses_a_request_in_the_first_slice_of_its_input(simulated):
    async def scenario(cluster):
        cluster.hosts()[1].application.intake.limit = MIN_IN_FLIGHT_BYTES
        reader, writer = await open_stream(cluster.address("sql", 1), None)
        with contextlib.closing(writer):
            writer.write(TOO_LARGE + bytes(4 << 20))
            await writer.drain()
            assert (await reader.read()).startswith(b"HTTP/1.1 413")

    simulated(scenario, seeds=3)


@pytest.mark.slow
def test_a_listing_whose_database_is_deleted_is_cut_off_and_not_logged_as_a_bug(simulated):
    async def scenario(cluster):
        couch = CouchClient(cluster.targets("couchdb", 1), cluster.rng)
        await couch.request("PUT", "/db")
        await couch.request("POST", "/db/_bulk_docs", {"docs": [{"text": "x" * 2000}] * 1100})
        reader, writer = await open_stream(cluster.address("couchdb", 1), None)
        writer.write(b"GET /db/_changes?include_docs=true HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert b"200" in await reader.readline()
        await couch.request("DELETE", "/db")
        with pytest.raises(ConnectionError):
            await reader.read()
        assert any("response was cut off" in line.text for line in cluster.world.log)

    simulated(scenario, seeds=1)


@pytest.mark.slow
def test_a_member_that_is_still_loading_answers_every_server_command(simulated, monkeypatch):
    monkeypatch.setattr("comitia.service.member_process.CLOCK_WAIT_S", 1000)

    async def scenario(cluster):
        for id in cluster.ids:
            cluster.lose_power(id)
        cluster.start(1)  # alone, it waits for the cluster's time
        await asyncio.sleep(0.2)
        redis = await RedisConnection.open(cluster.address("redis", 1), 5)
        assert await redis.execute([b"PUBSUB", b"NUMPAT"]) == [0]
        for template in templates(SERVER) * 12:
            words = expand(" ".join(template), cluster.rng).split()
            redis.close()
            redis = await RedisConnection.open(cluster.address("redis", 1), 5)
            if words[0] == "SENTINEL":  # its client then asks the next sentinel
                with pytest.raises(ConnectionResetError):
                    await redis.execute(draw_command(words, cluster.rng, spoil=0))
            elif not {"PAUSE", "KILL"} & {*words}:
                await redis.execute(draw_command(words, cluster.rng, spoil=0))
        assert 1 not in cluster.hosts()

    simulated(scenario, seeds=1)


@pytest.mark.heavy
def test_a_member_that_is_still_starting_refuses_a_new_memory_limit(simulated) -> None:
    async def scenario(cluster) -> None:
        for id in cluster.ids:
            cluster.lose_power(id)
        cluster.start(1)
        await asyncio.sleep(0.2)
        assert not cluster.hosts()
        with pytest.raises(RequestRefused):
            await redis_at(cluster, 1).execute(b"CONFIG", b"SET", b"maxmemory", b"1gb")

    simulated(scenario, seeds=1)


@pytest.mark.heavy
@pytest.mark.parametrize("wait", [b"SUBSCRIBE k", b"BLPOP k 0"])
def test_a_revocation_reaches_a_command_that_waits_for_its_member_to_catch_up(simulated, wait):
    async def scenario(cluster):
        leader = cluster.leader()
        admin, behind = redis_at(cluster, leader), leader % 3 + 1
        await admin.execute(*b"ACL SETUSER bob on >x ~k &k +@all".split())
        bob = await RedisConnection.open(cluster.address("redis", behind), 5)
        await bob.execute([b"EXISTS", b"k"])
        assert await bob.execute([b"AUTH", b"bob", b"x"]) == [b"OK"]
        with cluster.isolate(behind):
            bob.send(wait.split())
            await admin.execute(*b"ACL SETUSER bob resetkeys resetchannels".split())
            await admin.execute(b"RPUSH", b"k", b"secret")
        assert "NOPERM" in str(await bob.receive(1, 5))

    simulated(scenario, seeds=1)
