"""A watch ends with its connection, even in an outage, but never before that connection's EXEC."""

import pytest
from timeouts import wait

from comitia.frontends.redis.local_replica_access import databases_of
from comitia.service.backend import NO_MEMBER, RefusingBackend

pytestmark = pytest.mark.heavy


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr("comitia.frontends.redis.shared_state.UNWATCH_RETRY_S", 0.01, raising=False)
    monkeypatch.setattr("comitia.frontends.redis.connection.silence_s", lambda transport: 0)


def send(client, commands):
    return [client.call(b"%b\r\n" % each.encode()) for each in commands.split("|")][-1]


def set_outage(stage, is_on):
    backend = RefusingBackend(NO_MEMBER) if is_on else stage.host.service
    stage.set(lambda _: setattr(stage.front.door, "backend", backend))


def disconnect(stage):
    stage.set(lambda _: [each.abort() for each in [*stage.front.door.connections.values()]])
    wait(lambda: not stage.front.door.connections, "the connections to end")


def has_watches(stage):
    return bool(databases_of(stage.host.service)._databases.watches._places)


@pytest.mark.parametrize("last", ["ECHO x", "UNWATCH", "RESET", "MULTI|DISCARD", "MULTI|EXEC"])
def test_a_watch_ends_after_the_outage_in_which_its_client_has_left(stage, connect, last):
    send(client := connect(), "WATCH k")
    set_outage(stage, True)
    send(client, last)
    disconnect(stage)
    assert has_watches(stage)
    set_outage(stage, False)
    wait(lambda: not has_watches(stage), "the watch to end")


@pytest.mark.parametrize(("lost", "reply"), [("UNWATCH", b"*1"), ("MULTI|EXEC", b"*-1")])
def test_a_watch_guards_a_repeated_exec_but_none_after_unwatch(stage, connect, lost, reply):
    send(client := connect(), "WATCH k|SET k changed")
    set_outage(stage, True)
    send(client, lost)
    set_outage(stage, False)
    assert send(client, "MULTI|INCR n|EXEC").startswith(reply)
    disconnect(stage)
    wait(lambda: not has_watches(stage), "the watch to end")


def test_a_watch_guards_an_exec_in_parts_whose_client_has_left(stage, connect, monkeypatch):
    monkeypatch.setattr("comitia.frontends.redis.commands.transaction.MAX_REQUEST", 1)
    send(client := connect(), "WATCH k|SET k changed|MULTI|SET k overwritten")
    stage.set(lambda cluster: setattr(cluster, "slow", []))
    client.socket.sendall(b"EXEC\r\n")
    wait(lambda: stage.cluster.slow, "a part to be in flight")
    disconnect(stage)

    def decide(cluster):
        cluster.log += cluster.slow
        cluster.slow = None

    stage.set(decide)
    other = connect()
    wait(lambda: send(other, "DBSIZE") == b":1\r\n" and not has_watches(stage), "the last part")
    assert b"changed" in send(other, "GET k")
