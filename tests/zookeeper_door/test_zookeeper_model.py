"""A session in the model checker: its times, and its writes over lost connections.

Each model has mutants that break one rule, and the checker must refuse them.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

import pytest
from zookeeper_raw import SEQUENTIAL, create, fields

from comitia.check import System, SystemSpace, breadth_first
from comitia.machines.zookeeper import sessions, tree
from comitia.machines.zookeeper.machine import ATTACHED, SENDER, ZooKeeper
from comitia.machines.zookeeper.records import LONG, RESULT
from comitia.serve.zookeeper.renewals import RENEW_AFTER, SPEAK_FOR
from comitia.service.leases import SPARE

pytestmark = pytest.mark.slow

T = 24
"""The session's timeout, in ticks."""
BELIEVES, LASTS = 2 * T // 3, T + T // SPARE


class Times(NamedTuple):
    """Ages in ticks.  The log, and the news of its decisions, may take any time."""

    told: int = 0
    """Since the member last sent the client anything."""
    renewed: int = 0
    """Since the member asked for the last renewal that it knows to be decided."""
    asked: int | None = None
    """Since it asked for the renewal under way."""
    decided: bool = False
    """Whether the log has that renewal."""
    timed: int = 0
    """Since the log got its last renewal."""
    ended: bool = False


def times(mutant: str = "") -> System:
    """The rules of `comitia.serve.zookeeper.renewals`, with its constants."""
    old = round(T * SPEAK_FOR)  # greater ages make no difference

    def steps(s: Times) -> Iterator[tuple[str, Times]]:
        older = s._replace(told=min(s.told + 1, BELIEVES), timed=min(s.timed + 1, LASTS))
        asked = None if s.asked is None else min(s.asked + 1, old)
        yield "tick", older._replace(renewed=min(s.renewed + 1, old), asked=asked)
        if s.told < BELIEVES and (s.renewed < old or mutant == "answers every ping"):
            yield "the member speaks", s._replace(told=0)
        if s.asked is None and s.renewed >= T * RENEW_AFTER:
            yield "the member asks for a renewal", s._replace(asked=0)
        if s.asked is not None and not s.decided and not s.ended:
            yield "the log renews", s._replace(decided=True, timed=0)
        if s.decided:
            age = 0 if mutant == "counts from the decision" else s.asked
            yield "the member learns it", s._replace(renewed=age, asked=None, decided=False)
        if s.timed == LASTS:
            yield "the leader ends the session", s._replace(ended=True)

    return System(
        [Times()],
        steps,
        invariants={"NobodyBelievesInAnEndedSession": lambda s: not s.ended or s.told == BELIEVES},
        sometimes={"Ends": lambda s: s.ended},
    )


def test_a_client_stops_believing_in_its_session_before_it_ends() -> None:
    report = breadth_first(SystemSpace(times()))
    assert report.outcome == "holds", report.story


@pytest.mark.parametrize("mutant", ["answers every ping", "counts from the decision"])
def test_a_member_that_speaks_too_long_is_caught(mutant: str) -> None:
    assert breadth_first(SystemSpace(times(mutant))).outcome == "broken"


WRITES, LOSSES = 2, 2
REQUEST = create("/", flags=SEQUENTIAL)[1]


class Wires(NamedTuple):
    """A client that wants `WRITES` sequential nodes, and repeats a create until it has a reply."""

    machine: tuple[bytes, ...]
    """A snapshot of the real machine."""
    name: bytes
    attachment: int
    seen: int
    """The zxid of the last reply."""
    sender: bytes = b""
    """Names the write whose reply the client waits for."""
    serial: int = 0
    under_way: tuple[bytes, ...] = ()
    """The senders of writes that the log may still get, also from earlier connections."""
    reply: bytes = b""
    """The reply that is on its way to the client."""
    made: tuple[bytes, ...] = ()
    losses: int = 0


def applied(s: Wires, command: list[bytes]) -> tuple[Wires, Any]:
    machine = restored(s)
    (reply,) = machine.apply([command], 1)
    return s._replace(machine=tuple(machine.snapshot())), reply


def restored(s: Wires) -> ZooKeeper:
    machine = ZooKeeper()
    machine.restore(s.machine)
    return machine


def wires() -> System:
    def steps(s: Wires) -> Iterator[tuple[str, Wires]]:
        if not s.sender and len(s.made) < WRITES:
            sender = SENDER.pack(s.name, s.attachment, s.serial, True, False)
            under_way = (*s.under_way, sender)
            yield "create", s._replace(sender=sender, serial=s.serial + 1, under_way=under_way)
        for sender in s.under_way:
            after, reply = applied(s, [b"CREATE", sender, REQUEST, b""])
            after = after._replace(under_way=tuple(x for x in s.under_way if x != sender))
            yield "execute", after._replace(reply=reply) if sender == s.sender else after
        if s.reply:
            seen, made = RESULT.unpack_from(s.reply)[0], (*s.made, s.reply[RESULT.size + 4 :])
            yield "hear", s._replace(seen=seen, made=made, sender=b"", reply=b"")
        if s.losses < LOSSES:
            after, reply = applied(s, [b"ATTACH", s.name, fields(9), LONG.pack(s.seen), b"p", b""])
            anew = {"attachment": ATTACHED.unpack(reply)[1], "serial": 0, "losses": s.losses + 1}
            yield "come back", after._replace(sender=b"", reply=b"", **anew)

    def once(s: Wires) -> bool:
        nodes = [b"/" + name for name in restored(s).tree.children(b"/") if name != b"zookeeper"]
        return len(s.made) < WRITES or sorted(nodes) == [*s.made]

    machine = ZooKeeper()
    name, zxid, _ = ATTACHED.unpack(machine.apply([[b"OPEN", fields(9), b"p"]], 1)[0])
    return System(
        [Wires(tuple(machine.snapshot()), name, zxid, zxid)],
        steps,
        invariants={"EachNodeIsMadeOnceAndTold": once},
        sometimes={"EndsAfterLosses": lambda s: (len(s.made), s.losses) == (WRITES, LOSSES)},
        ends=lambda s: len(s.made) == WRITES,
    )


def test_each_write_is_executed_once_however_connections_break() -> None:
    report = breadth_first(SystemSpace(wires()))
    assert report.outcome == "holds", report.story


def _any_attachment(self: ZooKeeper, name: bytes, attachment: int, serial: int) -> Any:
    return self.sessions[name]


def _never_closes(self: sessions.Session, tree: tree.Tree, word: bytes, request: bytes) -> Any:
    return self.writes[-1].reply


@pytest.mark.parametrize(
    "mutant",
    [
        (ZooKeeper, "_session", _any_attachment),
        (sessions.Session, "repeated", lambda *_: None),
        (sessions.Session, "repeated", _never_closes),
    ],
    ids=["takes writes of old connections", "forgets replies", "repeats a reply twice"],
)
def test_a_session_that_breaks_a_rule_is_caught(
    mutant: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(*mutant)
    assert breadth_first(SystemSpace(wires())).outcome == "broken"
