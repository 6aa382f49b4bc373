"""What a client learns about its write when a guard acts; in virtual time."""

import asyncio
import contextlib
import errno
import os

import pytest
from changed_data import CASES, KEY, RIGHT, request
from scenario_helpers import etcd_at, retried, roles, until, zookeeper_at

from comitia.clients.errors import IndeterminateOutcome, RequestRefused
from comitia.clients.streams import open_stream
from comitia.cluster_sim.defects import defect
from comitia.frontends.etcd.dispatch import Dispatcher
from comitia.machines.redis.machine import Redis
from comitia.service.outcome import Reason
from comitia.service.stalls import runaway
from comitia.wire.couchdb.errors import MAY_HAVE_HAPPENED

pytestmark = pytest.mark.slow


def service(cluster, id):
    return cluster.hosts()[id].application


async def write_at(cluster, case, id):
    """Return the error of one write, or None."""
    client = case.client(cluster.targets(case.service, id))
    try:
        await client.put(b"other", RIGHT)
    except (IndeterminateOutcome, RequestRefused) as error:
        return error
    finally:
        client.disconnect()


UNKNOWN = {
    "redis": "UNKNOWN outcome",
    "locks": "UNKNOWN outcome",
    "etcd": "request timed out",
    "sql": "result is unknown",
    "couchdb": "result is unknown",
    "zookeeper": "",  # ConnectionLoss is its error
}


def is_write(command):
    """Leave out what precedes a write: ZooKeeper's session, SQL's lock and the counter's read."""
    return any(b"other" in word for word in command) and command[-1] != b"0"


@pytest.mark.parametrize("name", UNKNOWN)
def test_the_write_at_which_a_service_stalls_gets_the_error_for_an_unknown_outcome(simulated, name):
    async def scenario(cluster):
        leader, *_ = await roles(cluster)
        targets = cluster.targets(case.service, leader)
        for key in (KEY, b"first"):
            await request(case, targets, "put", key, RIGHT)
        with defect(cluster, cluster.ids, case.service, is_write):
            error = await write_at(cluster, case, leader)
        assert isinstance(error, IndeterminateOutcome) and UNKNOWN[name] in str(error), error
        assert await request(case, targets, "get", b"other") == RIGHT

    case = CASES[name]
    simulated(scenario, seeds=1)


def test_a_write_that_waits_for_an_engine_is_answered_when_its_service_stalls(simulated):
    async def scenario(cluster):
        leader, *_ = await roles(cluster)
        targets = cluster.targets(name, leader)
        for key in (KEY, b"first"):
            await request(case, targets, "put", key, RIGHT)
        service(cluster, leader).machine.machine(name.encode())._client.execute = lambda *_: None
        writing = asyncio.create_task(write_at(cluster, case, leader))
        await asyncio.sleep(0.5)
        service(cluster, leader).stalls.stall(name, "its engine hangs")
        error = await asyncio.wait_for(writing, 3)
        assert isinstance(error, IndeterminateOutcome) and MAY_HAVE_HAPPENED in str(error), error

    name, case = "couchdb", CASES["couchdb"]
    simulated(scenario, seeds=1)


def test_a_client_whose_reply_a_bug_has_lost_does_not_wait_for_ever(simulated):
    async def scenario(cluster):
        def respond(*_):
            Dispatcher.respond = intact
            raise ZeroDivisionError

        leader, *_ = await roles(cluster)
        await request(case, cluster.targets("etcd", leader), "put", KEY, RIGHT)
        reader, writer = await open_stream(cluster.address("etcd", leader), None)
        intact, Dispatcher.respond = Dispatcher.respond, respond
        writer.write(b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\n")
        writer.write(b'Content-Length: 14\r\n\r\n{"key":"YQ=="}')
        with contextlib.suppress(ConnectionResetError):
            assert await asyncio.wait_for(reader.read(), 60) == b""
        assert Dispatcher.respond is intact
        writer.close()

    case = CASES["etcd"]
    simulated(scenario, seeds=1)


async def replies_until_the_end(cluster, id, pipeline, meanwhile=lambda: None):
    """Send Redis' `pipeline`, and return the first word of each reply."""
    reader, writer = await open_stream(cluster.address("redis", id), None)
    writer.write(pipeline)
    await asyncio.sleep(0.5)
    meanwhile()
    replies = await asyncio.wait_for(reader.read(), 10)
    writer.close()
    return [line.split()[0] for line in replies.splitlines()]


def test_a_redis_pipeline_is_answered_to_its_end_and_never_with_loading(simulated):
    """redis-py repeats a whole pipeline after LOADING, or if a reply is missing."""

    async def scenario(cluster):
        leader, *_ = await roles(cluster)
        pipeline = b"INCR n\r\nBLPOP list 0\r\nINCR n\r\n"
        stall = lambda: service(cluster, leader).stalls.stall("redis", "a bug")  # noqa: E731
        replies = await replies_until_the_end(cluster, leader, pipeline, stall)
        assert replies == [b":1", b"-TRYAGAIN", b"-TRYAGAIN"]
        await until(lambda: not service(cluster, leader).unavailable)
        with defect(cluster, cluster.ids, "redis", lambda command: b"n" in command):
            replies = await replies_until_the_end(cluster, leader, pipeline)
        assert replies == [b"-UNKNOWN", b"-TRYAGAIN", b"-TRYAGAIN"]
        redis = cluster.targets("redis")
        assert await request(CASES["redis"], redis, "get", b"n") == b"2"

    simulated(scenario, seeds=1)


def test_a_dismissed_client_cannot_compact_the_store_of_a_stalled_redis(simulated):
    async def scenario(cluster):
        leader, *_ = await roles(cluster)
        pipeline = b"INCR n\r\nBLPOP list 0\r\nBGREWRITEAOF\r\n"
        with defect(cluster, cluster.ids, "redis", lambda command: b"n" in command):
            replies = await replies_until_the_end(cluster, leader, pipeline)
        assert replies == [b"-UNKNOWN", b"-TRYAGAIN", b"-ERR"]

    simulated(scenario, seeds=1)


def test_hanging_disks_that_refuse_renewals_do_not_keep_a_member_busy(simulated):
    async def scenario(cluster):
        leader, *_ = await roles(cluster)
        client = zookeeper_at(cluster, leader, timeout_s=4)
        await client.create(b"/before", RIGHT)
        for disk in map(cluster.disk, cluster.ids):
            disk.sync = lambda fd, sync=disk.sync: sync(fd) + 8
        writing = asyncio.create_task(write_at(cluster, CASES["redis"], leader))
        await until(lambda: service(cluster, leader).no_writes)
        turns = cluster.world.turns
        for _ in range(3):  # its requests ask for a renewal
            with contextlib.suppress(IndeterminateOutcome, RequestRefused):
                await client.get_data(b"/before")
            await asyncio.sleep(1)
        assert cluster.world.turns - turns < 10_000
        for disk in map(cluster.disk, cluster.ids):
            del disk.sync
        await writing
        client.disconnect()
        assert await retried(lambda: zookeeper_at(cluster).get_data(b"/before")) == RIGHT

    simulated(scenario, seeds=1)


def test_a_hanging_disk_is_a_temporary_error_and_no_lack_of_space(simulated):
    async def scenario(cluster):
        leader, *_ = await roles(cluster)
        client, disk = etcd_at(cluster, leader), cluster.disk(leader)
        await client.call("kv/put", key=KEY, value=RIGHT)
        sync, disk.sync = disk.sync, lambda fd: sync(fd) + 30
        writing = asyncio.create_task(write_at(cluster, CASES["redis"], leader))
        await until(lambda: service(cluster, leader).no_writes)
        with pytest.raises(RequestRefused, match="no connection available"):
            await client.call("kv/put", key=KEY, value=RIGHT)
        for name in ("sql", "couchdb"):
            error = await write_at(cluster, CASES[name], leader)
            assert error and "full" not in str(error) and "507" not in str(error), error
        del disk.sync
        await writing
        client.disconnect()

    simulated(scenario, seeds=1)


@pytest.mark.parametrize("step", ["append", "prepare"])
@pytest.mark.parametrize(
    ("code", "reason"), [(errno.ENOSPC, Reason.DISK_FULL), (errno.EMFILE, Reason.DISK_FAILS)]
)
def test_only_a_lack_of_space_is_called_a_full_disk(simulated, step, code, reason):
    async def scenario(cluster):
        def fail(*_):
            raise OSError(code, os.strerror(code))

        leader, *_ = await roles(cluster)
        storage = cluster.hosts()[leader].storage
        setattr(storage.wal, step, fail)
        storage._spare_for_segment = -1  # as after the first write to a new segment
        writing = asyncio.create_task(write_at(cluster, CASES["redis"], leader))
        await until(lambda: service(cluster, leader).no_writes)
        assert service(cluster, leader).no_writes.reason is reason
        delattr(storage.wal, step)
        await writing

    simulated(scenario, seeds=1)


def test_a_stall_for_lack_of_memory_ends_as_soon_as_there_is_more(simulated):
    async def scenario(cluster):
        def apply(machine, commands, *more, apply=Redis.apply):
            if any(KEY in command for command in commands):
                attempts.append(free_bytes)
                if free_bytes < 200 << 20:
                    raise runaway.Runaway("it needs more memory")
            return apply(machine, commands, *more)

        attempts, free_bytes = [], 100 << 20
        leader, *_ = await roles(cluster)
        Redis.apply, runaway.memory_left = apply, lambda limit: free_bytes
        await replies_until_the_end(cluster, leader, b"INCR %b\r\n" % KEY)
        await asyncio.sleep(90)
        assert 3 * 3 <= len(attempts) <= 3 * 5
        free_bytes = 300 << 20
        await asyncio.sleep(1)
        assert not any(service(cluster, id).stalls.reports for id in cluster.ids)

    simulated(scenario, seeds=1)
