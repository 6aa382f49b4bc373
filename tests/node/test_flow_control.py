"""Clients are read again before a turn goes on, are not read when too much is under way."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from comitia.node import flow_control
from comitia.node.flow_control import MAX_UNDER_WAY, PASSES, SILENCE, Intake


@pytest.fixture
def clients(monkeypatch: pytest.MonkeyPatch) -> Intake:
    monkeypatch.setattr(Intake, "_tick_later", lambda self: None)
    monkeypatch.setattr(flow_control, "GATHER_S", 3600)
    return Intake()


@pytest.mark.parametrize("more", [0, 1], ids=["asks nothing", "asks for ever"])
def test_turns_end_although_clients_are_awaited_that(clients: Intake, more: int) -> None:
    clients.came(1000, 0)
    clients.waiting = 0
    clients.answered(1000, 0)
    assert not clients.gathers(False)  # nobody was answered in this turn
    reads, heard = 0, True
    while clients.gathers(heard):
        heard = False
        reads += 1
        clients.came(more, 0)
    assert reads == (PASSES if more else SILENCE)


def test_slow_passes_do_not_hold_back_a_turn_and_its_heartbeats(
    clients: Intake, monkeypatch
) -> None:
    clients.came(1000, 0)
    clients.waiting = 0
    clients.answered(1000, 0)
    assert clients.gathers(True)
    monkeypatch.setattr(flow_control, "time", SimpleNamespace(monotonic=lambda: float("inf")))
    clients.came(1, 0)
    assert not clients.gathers(False)


def test_a_turn_goes_on_once_all_who_were_answered_have_asked_again(clients: Intake) -> None:
    clients.came(3, 0)
    clients.waiting = 0
    clients.answered(3, 0)
    clients.came(2, 0)
    assert clients.gathers(True)
    clients.came(1, 0)
    assert not clients.gathers(False)


def test_clients_are_read_again_once_there_is_room(clients: Intake) -> None:
    told: list[bool] = []
    clients.on_room(lambda: told.append(clients.full))
    clients.came(1, MAX_UNDER_WAY)
    clients.came(1, 1)
    assert clients.full
    clients.answered(1, 1)
    clients.answered(1, MAX_UNDER_WAY)
    assert told == [False]


def test_what_waits_too_long_is_looked_for_while_anything_is_under_way(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(flow_control, "TICK_S", 0.0)

    async def scene() -> int:
        clients, looks = Intake(), 0

        def give_up() -> None:
            nonlocal looks
            looks += 1
            if looks == 3:
                clients.answered(1, 1)

        clients.give_up = give_up
        clients.came(1, 1)
        while clients.ticking:
            await asyncio.sleep(0)
        return looks

    assert asyncio.run(scene()) == 3


@pytest.mark.parametrize(
    ("answered", "back", "wrote", "naps"),
    [(20, 20, True, flow_control.NAPS), (20, 9, True, 0), (20, 20, False, 0), (3, 3, True, 0)],
)
def test_a_member_pauses_only_for_many_writers_that_came_back_the_last_time(
    clients: Intake, monkeypatch: pytest.MonkeyPatch, answered, back, wrote, naps
) -> None:
    slept = []
    monkeypatch.setattr(flow_control, "time", SimpleNamespace(sleep=slept.append, monotonic=float))
    for coming in (back, 0, 0):
        clients.waiting = clients.awaited = 0
        clients.answered(answered, 0)
        clients.wrote = wrote
        clients.came(coming, 0)
        heard = True
        while clients.gathers(heard):
            heard = False
    assert len(slept) == naps
