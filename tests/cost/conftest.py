import pytest
from measured_member import MeasuredMember


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    with MeasuredMember(tmp_path_factory.mktemp("member")) as running:
        yield running
