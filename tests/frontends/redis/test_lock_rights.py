"""A restricted user can neither find nor change the lock session of another user."""

import pytest

EVERY_USE = (
    "DO OPEN secret 60000 title", "DO HOLD secret 1 job 1 value", "do renew secret",
    "ASK CLAIMS secret", "AWAIT secret 0 1", "DO DROP secret 1", "DO CLOSE secret",
)  # fmt: skip


@pytest.fixture
def login(connect):
    def login(user, rules=""):
        peer = connect()

        def send(line):
            return peer.call(f"{line}\r\n".encode()).decode().strip()

        assert send(f"ACL SETUSER {user} on nopass {rules}") == send(f"AUTH {user} any") == "+OK"
        send.reply = peer.reply
        return send

    return login


@pytest.mark.parametrize("rules", ["~web:* +@read +@write", "~* &* +@all -@dangerous"])
def test_only_operators_list_sessions(login, rules):
    operator, web = login("default"), login("web", rules)
    operator("COORDINATION.DO OPEN secret 60000 title")
    assert "secret" in operator("COORDINATION.ASK SESSIONS")
    assert web("COORDINATION.ASK PLACES") == "*0"
    assert web("COORDINATION.ASK sessions").startswith("-NOPERM")
    assert "no permissions" in operator("ACL DRYRUN web COORDINATION.ASK SESSIONS")


@pytest.mark.parametrize("owner", ["~billing:* +@all", "~* &* +@all"])
def test_no_diagnostic_and_no_notification_shows_the_name_of_a_session(login, owner):
    billing = login("billing", owner)
    assert billing("CONFIG SET slowlog-log-slower-than 0") == "+OK"
    assert billing("CONFIG SET notify-keyspace-events KEA") == "+OK"
    web, *listeners = (login("web", "~web:* &* +@all") for _ in range(4))
    requests = "MONITOR", "CLIENT TRACKING ON BCAST", "PSUBSCRIBE *"
    for listener, request in zip(listeners, requests, strict=True):
        listener("HELLO 3")
        listener(request)
    lines = [f"COORDINATION.{each}" for each in EVERY_USE]
    for line in (*lines, "MULTI", *lines, "EXEC", "SELECT 1", *lines, "SET billing:last 1"):
        assert not billing(line).startswith("-")
        for request in ("SLOWLOG GET", "CLIENT LIST", "KEYS *", "COORDINATION.ASK PLACES"):
            assert "secret" not in web(request), (line, request)
    assert "(redacted)" in web("SLOWLOG GET -1")
    for listener in listeners:
        while b"billing:last" not in (message := listener.reply()):
            assert b"secret" not in message
