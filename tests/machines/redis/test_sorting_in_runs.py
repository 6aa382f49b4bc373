"""A sort that is split into several runs gives the same order as a single sort."""

from operator import itemgetter
from random import Random

import pytest

from comitia.machines import sliced_work


@pytest.mark.parametrize("reverse", [False, True])
def test_equal_items_keep_their_order(reverse, monkeypatch):
    monkeypatch.setattr(sliced_work, "RUNS", (3, 9))
    dice, first = Random(1), itemgetter(0)
    for count in range(40):
        items = [(dice.randrange(5), place) for place in range(count)]
        expected = sorted(items, key=first, reverse=reverse)
        assert sliced_work.sorted_in_runs(items, first, reverse) == expected
