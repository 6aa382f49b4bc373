"""What a member concludes at its start from the commands in which it has died."""

from contextlib import ExitStack, closing

import pytest

from comitia.service.stalls import crash_record
from comitia.service.stalls.crash_record import CrashRecord, FatalBatch
from comitia.service.stalls.runaway import Runaway

SLOT, NOW = 7, 10**9


@pytest.fixture
def start(tmp_path, monkeypatch):
    def start(line=1, after_oom_kill=True):
        kills = crash_record.oom_kills() + after_oom_kill
        monkeypatch.setattr(crash_record, "oom_kills", lambda: kills)
        record = stack.enter_context(closing(CrashRecord(tmp_path / "crashes", line, lambda: NOW)))
        assert record.covers(SLOT, 1) and not record.covers(SLOT + 1, NOW + 1)
        return record

    with ExitStack() as stack:
        yield start


def run(record, first, count, searches=False, dies=False):
    with record.running(SLOT, first, count, searches):
        if dies:
            record.close()


def test_no_number_of_kills_by_an_operator_blames_a_command(start):
    for _ in range(5):
        run(start(after_oom_kill=False), 0, 3, dies=True)
    run(start(after_oom_kill=False), 0, 3)


def test_a_kill_by_an_operator_does_not_confirm_a_suspicion(start):
    run(start(), 0, 3, dies=True)
    run(start(), 1, 1, searches=True, dies=True)
    run(record := start(after_oom_kill=False), 1, 1, searches=True)
    run(record, 0, 3)


def test_one_death_stalls_the_service_once_and_is_then_forgotten(start):
    run(start(), 0, 3, dies=True)
    run(start(line=0), 0, 3)
    with pytest.raises(Runaway, match="has died"):
        run(record := start(), 0, 3)
    run(record, 0, 3)
    run(start(), 0, 3)


@pytest.mark.parametrize(("changed", "value"), [("memory_limit", 1 << 50), ("build_id", "new")])
def test_a_fatal_command_is_refused_until_there_is_more_memory_or_another_build(
    start, monkeypatch, changed, value
):
    run(start(), 0, 3, dies=True)
    run(start(), 1, 1, searches=True, dies=True)
    for _ in range(2):
        with pytest.raises(FatalBatch):
            run(record := start(), 0, 3)
        run(record, 0, 1)  # as after its skip
        run(record, 2, 1)
    monkeypatch.setattr(crash_record, changed, lambda: value)
    run(start(), 0, 3)
