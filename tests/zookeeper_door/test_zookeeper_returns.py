"""A client that comes back after a lost connection: its writes, and the events that it missed."""

from __future__ import annotations

from pathlib import Path

import pytest
from zookeeper_member import Alone
from zookeeper_raw import (
    CHILDREN,
    CREATED,
    DATA,
    DELETED,
    EPHEMERAL,
    PING,
    SEQUENTIAL,
    Raw,
    add_watch,
    auth,
    children,
    create,
    delete,
    exists,
    get,
    multi,
    put,
    set_acl,
    set_watches,
    sync,
    until,
)

from comitia.serve.zookeeper import missed


def test_fifty_creates_whose_replies_are_lost_make_fifty_nodes(client: Raw, top: str) -> None:
    client.do(exists(top))
    request, made = create(f"{top}/", flags=SEQUENTIAL), []
    for _ in range(50):
        client.lose_reply(request)
        client = client.again()
        made.append(client(request).text)
    assert made == [f"{top}/{number:010}" for number in range(50)]
    assert len(client(children(top)).names) == 50


def test_writes_that_were_sent_together_are_each_repeated_once(client: Raw, top: str) -> None:
    one = create(f"{top}/", bytes(500), SEQUENTIAL)
    client.do(create(f"{top}/acl"))
    requests = [
        one,
        one,
        multi(one, put(top, version=0)),
        set_acl(f"{top}/acl", [(1, "ip", "::1")]),
    ]
    client.lose_reply(*requests)
    back = client.again()
    replies = back.do(*requests, one)
    assert [replies[at].text[-1] for at in (0, 1, 4)] == ["1", "2", "4"]
    assert back(exists(top)).stat.version == 1


def test_a_write_stays_open_however_often_the_connection_is_lost(client: Raw, top: str) -> None:
    request = create(f"{top}/", flags=SEQUENTIAL)
    client.do(exists(top))
    client.lose_reply(request, request)
    client = client.again()
    client.do(auth("a:b"), set_watches(client.seen), PING, sync(), request, sync())
    client = client.again()
    client.lose_reply(request)
    client = client.again()
    assert client(request).text.endswith("1")
    assert len(client(children(top)).names) == 2


@pytest.mark.parametrize("case", ["answered", "read", "wrote", "undone", "new process", "other"])
def test_a_write_is_executed_again_if_the_client_could_tell_the_difference(
    client: Raw, other: Raw, top: str, case: str
) -> None:
    request = create(f"{top}/", flags=SEQUENTIAL)
    client.do(exists(top))
    (client.do if case == "answered" else client.lose_reply)(request)
    if case == "undone":
        other.do(delete(f"{top}/0000000000"))
    client.seen *= case != "new process"
    between = {"read": [children(top)], "wrote": [put(top)]}.get(case, [])
    request = create(f"{top}/", b"x", SEQUENTIAL) if case == "other" else request
    assert client.again().do(*between, request)[-1].text == f"{top}/0000000001"


def test_a_read_between_two_repeated_writes_closes_the_second(client: Raw, top: str) -> None:
    request = create(f"{top}/", flags=SEQUENTIAL)
    client.do(exists(top))
    client.lose_reply(request, request)
    first, seen, second = client.again().do(request, children(top), request)
    assert (first.text[-1], len(seen.names), second.text[-1]) == ("0", 2, "2")


def test_persistent_watches_miss_no_event(client: Raw, other: Raw, top: str) -> None:
    brief, tree = f"{top}/brief", f"{top}/tree"
    client.do(create(tree), add_watch(top), add_watch(tree, recursive=True))
    client.drop()
    other.do(create(f"{tree}/a"), put(f"{tree}/a"), delete(f"{tree}/a"), create(f"{tree}x"))
    other.do(put(top), create(brief), delete(brief), create(f"{tree}/s", acl=[(2, "ip", "::1")]))
    back = client.again()
    back.do(set_watches(client.seen, exist=[brief], persistent=[top], recursive=[tree]))
    assert back.told() == [
        *[(kind, f"{tree}/a") for kind in (CREATED, DATA, DELETED)],
        (CHILDREN, top),
        (DATA, top),
        (CHILDREN, top),
        (CREATED, brief),
        (CHILDREN, top),
    ]
    other.do(put(tree), put(tree))
    assert back.told() == [(DATA, tree)] * 2


def test_changes_that_are_no_longer_kept_are_told_by_the_stats(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(missed, "KEPT", 8)
    with Alone(tmp_path) as alone:
        client, other = Raw(alone.port), Raw(alone.port)
        client.do(create("/tree"), create("/tree/old"), create("/tree/same"), create("/gone"))
        other.do(create("/tree/new"), put("/tree/old"), delete("/gone"), *[put("/")] * 10)
        back = client.again()
        back.do(set_watches(client.seen, persistent=["/gone"], recursive=["/tree"]))
        assert back.told() == [(CREATED, "/tree/new"), (DATA, "/tree/old"), (DELETED, "/gone")]


def test_a_session_and_its_open_write_survive_a_restart_from_a_snapshot(tmp_path: Path) -> None:
    with Alone(tmp_path) as alone:
        client, request = Raw(alone.port), create("/lock-", flags=EPHEMERAL | SEQUENTIAL)
        client.do(create("/kept", b"data"))
        client.lose_reply(request)
        compaction = alone.member.host.compaction
        alone.inside(compaction.begin)
        until(lambda: not compaction.running)
        alone.stop()
        alone.start()
        back = client.again()
        assert back(request).text == "/lock-0000000001"
        assert back(get("/kept")).text == "data"
        assert back(children("/")).names == ["kept", "lock-0000000001", "zookeeper"]


def test_a_cluster_restored_from_a_backup_ends_the_sessions_of_before(
    alone: Alone, client: Raw, other: Raw, top: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    client.do(create(f"{top}/lock", flags=EPHEMERAL))
    monkeypatch.setattr(alone.door, "mark", b"else")  # as with the new name of such a cluster
    assert client.again().session == 0
    assert other(children(top)).names == []


def test_a_wrong_password_takes_no_session(alone: Alone, client: Raw) -> None:
    assert Raw(alone.port, session=client.session, password=bytes(16)).session == 0
    client.do(sync())
