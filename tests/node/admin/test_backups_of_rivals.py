"""A replica limits the backups that the owners of other replicas can make it prepare."""

import asyncio
from types import SimpleNamespace

import pytest

from comitia.node.admin import certification
from comitia.node.admin.certification import MARKER_S, Certification, CertifyRequest
from comitia.node.clocks import wall_ms
from comitia.node.storage.compaction import SnapshotBusy


class Compaction:
    reads_state = False

    def begin_copy(self):
        if self.reads_state:
            raise SnapshotBusy("busy")
        self.reads_state = object()
        return self.reads_state

    def end_copy(self, copy):
        if self.reads_state is copy:
            self.reads_state = False


def test_a_rival_reserves_the_state_for_a_quarter_of_the_time(monkeypatch):
    clock, snapshots = SimpleNamespace(now_s=1000.0), SimpleNamespace(compaction=Compaction())
    monkeypatch.setattr(certification, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    monkeypatch.setattr(certification, "PREPARE_S", 0)
    request = CertifyRequest(challenge=b"1", taken_ms=wall_ms())

    async def hold_for_an_hour():
        replica = Certification(SimpleNamespace(on_marker=[], waiting=None, snapshots=snapshots))
        held_s = 0
        while clock.now_s < 4600:
            try:
                await replica.prepare(request, owner=4)
                held_s += MARKER_S
            except SnapshotBusy as refusal:
                assert "next backup" in str(refusal)
            clock.now_s += MARKER_S
            replica.release(request.challenge, owner=4)
        await replica.prepare(request, owner=2)
        with pytest.raises(SnapshotBusy, match="not prepared"):
            replica.download(request.challenge, owner=4)
        replica.close()
        return held_s

    assert asyncio.run(hold_for_an_hour()) == pytest.approx(900, abs=2 * MARKER_S)


@pytest.mark.parametrize(
    ("days", "version", "cause"),
    [(7, "1.0", "clock"), (-7, "1.0", "clock"), (0, "1.0\n  after slot 99", "no version")],
)
def test_a_rival_gets_no_signature_on_a_false_date(days, version, cause):
    snapshots = SimpleNamespace(compaction=Compaction())
    replica = Certification(SimpleNamespace(on_marker=[], waiting=None, snapshots=snapshots))
    taken_ms = wall_ms() + days * 86_400_000
    request = CertifyRequest(challenge=b"1", version=version, taken_ms=taken_ms)
    with pytest.raises(SnapshotBusy, match=cause):
        asyncio.run(replica.prepare(request, owner=4))
