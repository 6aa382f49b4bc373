"""How long the change of a member waits for a learner."""

from __future__ import annotations

from itertools import count
from types import SimpleNamespace

import pytest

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
    membership.await_catch_up((), 4, lambda text: None)


def test_a_learner_is_given_up_unless_its_snapshot_advances(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    wait_for_learner(monkeypatch, progressing=True)
    with pytest.raises(membership.MembershipError, match="stopped catching up"):
        wait_for_learner(monkeypatch, progressing=False)
