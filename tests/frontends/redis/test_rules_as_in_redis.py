"""ACL rules mean what they mean in redis-server, for every command, category and pattern."""

import pytest
import redis
from acl_calls import USERS, calls
from redis_peer import server_of

from comitia.wire.redis.encoder import bulk_command

pytestmark = [pytest.mark.peer("redis-server"), pytest.mark.slow]

OK = b"+OK\r\n"
OWN_COMMANDS = ("COORDINATION", "SENTINEL")


def intended_difference(server, rules, words, here, there):
    """Return the reason why Comitia's verdict may differ from that of `server`, or None."""
    if words[0].startswith(b"SORT") and words[-1].endswith(b"*") and here != OK:
        return "Redis refuses patterns of BY and GET too, but only when it executes the command"
    if words[0].startswith(b"WAIT") and "@blocking" in rules and server != "7.0":
        return "WAIT never blocks here, and is not in @blocking in Redis 7.0 either"
    if words[0] == b"CLUSTER" and OK not in (here, there):
        return "both refuse, but CLUSTER has no subcommand here that the message could name"
    if words[-3:] == [b"STOREDIST", b"store", b"asc"] and OK not in (here, there):
        return "both refuse, but Redis takes the key `store` for an option, and names another key"
    if words[0] == b"HGETEX" and server == "valkey" and "%R~" in rules and here != OK:
        return "HGETEX can change deadlines, so it needs the right to write, as in Redis"
    return None


def verdicts(at, rules, asked):
    assert at.call(f"ACL SETUSER ann reset {rules}\r\n".encode()) == OK, rules
    at.socket.sendall(b"".join(bulk_command([b"ACL", b"DRYRUN", b"ann", *each]) for each in asked))
    replies = [at.reply() for _ in asked]
    assert not [each for each in replies if each.startswith(b"-")]
    return [each.rpartition(b"has no permissions")[2] for each in replies]


@pytest.fixture
def theirs(peer):
    yield peer()
    peer().call(b"ACL DELUSER ann\r\n")


@pytest.fixture
def their_names(redis_server):
    with redis.Redis(port=redis_server, protocol=2) as client:
        return {name.decode().upper() for name in client.command_list()}


def test_dryrun_gives_the_verdicts_of_redis(connect, theirs, their_names):
    ours, server, asked = connect(), server_of(theirs), []
    for command, words in calls():
        if command.name in their_names:
            asked.append(words)
        else:
            assert command.name.startswith(OWN_COMMANDS) or command.since > "7.0.0"
    cases = [(rules, asked) for rules in USERS]
    for command, words in {command.name: (command, words) for command, words in calls()}.values():
        if command.name in their_names:
            cases += [(f"~* &* {sign}{command.name}", [words]) for sign in ("+", "+@all -")]
    differing = [
        (rules, b" ".join(words), here, there)
        for rules, some in cases
        for words, here, there in zip(
            some, verdicts(ours, rules, some), verdicts(theirs, rules, some), strict=True
        )
        if here != there and not intended_difference(server, rules, words, here, there)
    ]
    assert not differing, "\n".join(map(str, differing))


def test_rules_may_name_every_command_of_redis_and_nothing_else(connect, theirs, their_names):
    ours = connect()
    for name in (*their_names, "select|0", "config|nothing", "config|get|x", "nothing|x", "|x"):
        for sign in "+-":
            line = f"ACL SETUSER ann reset {sign}{name}\r\n".encode()
            assert (ours.call(line) == OK) == (theirs.call(line) == OK), line
