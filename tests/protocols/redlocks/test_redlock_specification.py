"""Redlock.tla rejects steps that break fencing tokens, but allows two lock holders."""

import pytest
from refinements import REFINEMENT, explored

from comitia.check import Outcome
from comitia.protocols.redlock import PROTOCOL, models


@pytest.mark.parametrize("model", [models.forgetful_master, models.one_round, models.no_token])
def test_the_specification_refuses(model) -> None:
    report = explored(PROTOCOL, model(), 100_000)
    assert report.property == REFINEMENT, report


def test_the_specification_allows_a_pause_since_it_trusts_no_clock() -> None:
    report = explored(PROTOCOL, models.pause(), 2_000)
    assert report.outcome is not Outcome.BROKEN, report.counterexample
