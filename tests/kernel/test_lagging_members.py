"""The log is retained for a lagging member from the moment that it is first heard from."""

import pytest

from comitia.kernel.lagging_members import IN_FLIGHT_S, LaggingMembers


@pytest.mark.parametrize("uptime_s", [0.0, 5e3, 2e4, 1e5, 3e5, 2e6])  # each rounds differently
def test_a_member_that_only_lacks_the_latest_entries_does_not_lag(uptime_s: float) -> None:
    laggards = LaggingMembers()
    laggards.heard(2, committed=10, here=10, now_s=uptime_s)
    laggards.heard(2, committed=55, here=60, now_s=uptime_s + IN_FLIGHT_S, cut=33)
    assert not laggards.behind


def test_a_member_that_comes_back_and_needs_a_snapshot_lags_until_it_has_the_rest() -> None:
    laggards = LaggingMembers()
    laggards.heard(2, committed=10, here=10, now_s=0)
    laggards.heard(2, committed=10, here=60, now_s=0.1, cut=33)
    assert laggards.behind == {2}
    laggards.heard(2, committed=33, here=70, now_s=0.2, cut=33)
    assert laggards.behind == {2}
    laggards.heard(2, committed=78, here=80, now_s=0.3, cut=33)
    assert not laggards.behind
