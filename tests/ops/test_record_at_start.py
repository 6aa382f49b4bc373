"""An owner may ask for the record, or adopt one, while the replicas are still starting."""

import asyncio
import json
from types import SimpleNamespace

import pytest

from comitia.bft.record_report import AWAITS_CODE, AWAITS_LEVEL
from comitia.node.admin.http_server import AdminApi
from comitia.node.features import NO_RECORD, Agreement
from comitia.ops.admin_requests import ChangeRejected
from comitia.ops.byzantine import record
from comitia.protocols.pbft.record import Change, ClusterRecord


@pytest.mark.parametrize(
    ("has_keys", "waiting", "code", "cause"),
    [
        (True, "the state is being restored", 503, "the state is being restored"),
        (True, None, 503, "its service is starting"),
        (False, None, 409, NO_RECORD),
    ],
)
def test_only_a_member_without_keys_denies_that_it_keeps_a_record(has_keys, waiting, code, cause):
    host = SimpleNamespace(
        id=4, waiting=waiting, application=SimpleNamespace(agreement=Agreement())
    )
    api = SimpleNamespace(_host=host, _consent=object() if has_keys else None)
    response = asyncio.run(AdminApi.record(api, request=None))
    assert response.status_code == code and cause in json.loads(response.body)["error"]


@pytest.fixture
def adopt(monkeypatch, tmp_path):
    """Adopt a record at a replica that first refuses for each of the `reasons`."""

    def adopt_after(*reasons):
        refusals = list(reasons)

        def decide(*_):
            if refusals:
                raise ChangeRejected(refusals.pop(0))
            return "adopted"

        monkeypatch.setattr(record, "_decide", decide)
        return record.adopt("n1", tmp_path, planned=record.Plan(Change(), ClusterRecord(), []))

    answer = SimpleNamespace(report=SimpleNamespace(record=None))
    monkeypatch.setattr(record, "_ask", lambda _: answer)
    monkeypatch.setattr(record, "POLL_S", 0)
    return adopt_after


def test_an_adoption_waits_for_the_level_and_the_code_but_for_nothing_else(adopt):
    assert adopt(AWAITS_LEVEL, AWAITS_LEVEL, AWAITS_CODE) == "adopted"
    with pytest.raises(ChangeRejected, match="forged"):
        adopt("the certificate of n2 is damaged or forged")


def test_an_adoption_names_the_level_if_it_stays_too_low(adopt, monkeypatch):
    monkeypatch.setattr(record, "START_S", -1)
    with pytest.raises(ChangeRejected, match="feature level 5"):
        adopt(AWAITS_LEVEL)
