"""How long the change of a member waits for a learner."""

from __future__ import annotations

from itertools import count
from types import SimpleNamespace

import pytest

from comitia.clients.admin import STATUS_TIMEOUT_S
from comitia.ops import membership


def wait_for_learner(monkeypatch: pytest.MonkeyPatch, progressing: bool) -> None:
    """Wait for a learner that has no slot for ten minutes, and then all."""
    polls, clock = count(), SimpleNamespace(now_s=0.0)

    def status(*args: object) -> tuple[SimpleNamespace, str]:
        clock.now_s = min(next(polls), 600)
        peer = SimpleNamespace(node=4, committed=9 * (clock.now_s == 600), progressing=progressing)
        return SimpleNamespace(committed=9, learners=(4,), peers=[peer], troubles={}), ""

    fake_time = SimpleNamespace(monotonic=lambda: clock.now_s, sleep=lambda seconds: None)
    monkeypatch.setattr(membership, "time", fake_time)
    monkeypatch.setattr(membership, "find_coordinator", status)
    monkeypatch.setattr(membership, "status_if_leader", lambda at: None)
    membership.await_catch_up((), 4, lambda text: None)


def test_a_learner_is_given_up_unless_its_snapshot_advances(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    wait_for_learner(monkeypatch, progressing=True)
    with pytest.raises(membership.MembershipError, match="stopped catching up"):
        wait_for_learner(monkeypatch, progressing=False)


def test_a_learner_catches_up_with_a_busy_leader_while_another_machine_is_silent(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    clock = SimpleNamespace(now_s=0.0)

    def sleep(seconds: float) -> None:
        clock.now_s += seconds
        assert clock.now_s < 600, "the learner never counts as caught up"

    def status(at: str) -> SimpleNamespace:
        committed = int(100 * clock.now_s)
        peer = SimpleNamespace(node=4, committed=committed - 10, progressing=False)
        return SimpleNamespace(committed=committed, learners=(4,), peers=[peer], troubles={})

    def poll_all(*args: object) -> tuple[SimpleNamespace, str]:
        sleep(STATUS_TIMEOUT_S)
        return status(""), ""

    fake_time = SimpleNamespace(monotonic=lambda: clock.now_s, sleep=sleep)
    monkeypatch.setattr(membership, "time", fake_time)
    monkeypatch.setattr(membership, "find_coordinator", poll_all)
    monkeypatch.setattr(membership, "status_if_leader", status)
    membership.await_catch_up((), 4, lambda text: None)
