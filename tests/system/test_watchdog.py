"""The watchdog ends work that stands still, and leaves slow work alone."""

import os
import queue
import signal
import sys
import threading
import time

import pytest
from notes_machine import Notes
from timeouts import wait

from comitia.machines.file_owner import FileError
from comitia.service.machine_files import offline_files
from comitia.system import watchdog
from comitia.system.watchdog import JobMonitor, Standstill, Watchdog

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has the counters")


@pytest.fixture
def monitor():
    return JobMonitor()


@pytest.fixture
def begin(monitor):
    """Return a function that begins a job, which sleeps, except to take the steps it is given."""
    inboxes = []

    def begin_job(essential=True):
        inboxes.append(steps := queue.Queue())

        def run():
            while step := steps.get():
                step()
                steps.task_done()

        def take(step=int):
            steps.put(step)
            steps.join()

        (thread := threading.Thread(target=run)).start()
        monitor.running[thread.ident] = run, essential
        take()
        return take

    yield begin_job
    for steps in inboxes:
        steps.put(None)


def test_a_job_is_blocked_only_while_it_takes_no_step_at_all(monitor, begin):
    step = begin()
    for _ in range(30):
        step()
        assert not monitor.check().blocked_checks
    wait(lambda: monitor.check().blocked_checks > 2, "the standstill")


def test_a_job_may_wait_for_an_older_one_but_later_reads_hide_no_hang(monitor, begin):
    older, _ = begin(essential=False), begin()
    for _ in range(30):
        older()
        assert not monitor.check().blocked_checks
    wait(lambda: monitor.check().blocked_checks > 2, "the standstill")
    later = begin(essential=False)
    for _ in range(30):
        later()
        assert monitor.check().blocked_checks


def test_a_chain_of_overlapping_reads_hides_no_hang(monitor, begin):
    reads, _ = [begin(essential=False)], begin()

    def next_read_overlaps():
        reads.append(begin(essential=False))
        for _ in range(3):
            for step in reads[-2:]:
                step()
            standstill = monitor.check()
        return standstill.blocked_checks

    assert any(next_read_overlaps() > 5 for _ in range(50))


def test_a_read_may_wait_for_its_client(monitor, begin):
    begin(essential=False)
    assert {monitor.check() for _ in range(30)} == {Standstill()}


def test_computing_counts_as_spinning_until_the_job_writes(monitor, begin, tmp_path):
    def compute():
        while time.thread_time() < 0.02:
            pass

    step = begin()
    monitor.check()
    step(compute)
    assert (monitor.check().spinning_s > 0) == os.path.exists("/proc/thread-self/io")
    step(lambda: (tmp_path / "file").write_text("progress"))
    assert not monitor.check().spinning_s


def test_each_hang_doubles_the_limits_until_the_process_has_long_made_progress():
    dog = Watchdog()

    def verdict(standstill):
        dog.silent_checks, dog.standstill = 0, standstill
        return dog.check()

    assert "no progress for 10 s" in verdict(Standstill(10))
    assert verdict(Standstill(19, 119)) is None
    assert "computed for 120 s" in verdict(Standstill(0, 120))
    assert not any(verdict(Standstill()) for _ in range(watchdog.FORGET_CHECKS))
    assert verdict(Standstill(10))


def test_a_silent_process_that_runs_gets_more_time():
    dog = Watchdog()
    dog.watch(os.getpid())
    assert not any(dog.check() for _ in range(watchdog.SILENT_CHECKS - 1))
    assert "not answered" in dog.check()


@pytest.mark.slow
@pytest.mark.parametrize("what", ["process", "thread"])
def test_an_engine_that_hangs_is_killed(what, tmp_path, monkeypatch):
    os.mkfifo(fifo := tmp_path / "fifo")
    machine = Notes()
    machine.open_files(offline_files(tmp_path / "notes"))
    try:
        machine.apply([[b"main", b"first"]])
        machine.drain()
        pid = machine.pid
        monkeypatch.setattr(watchdog, "BLOCKED_CHECKS", 2)
        if what == "process":
            os.kill(pid, signal.SIGSTOP)
        machine.apply([[b"main", b"wait for %b" % fifo]])
        with pytest.raises(FileError, match="the engine hangs"):
            machine.drain()
        wait(lambda: not os.path.exists(f"/proc/{pid}"), "the end of the engine")
    finally:
        machine.close_files()


@pytest.mark.slow
def test_an_engine_that_gets_many_messages_counts_a_wait_no_faster(tmp_path):
    def blocked_checks():
        machine.notify("main", None)
        machine._client.poll()
        return machine.watchdog.standstill.blocked_checks

    os.mkfifo(fifo := tmp_path / "fifo")
    machine = Notes()
    machine.open_files(offline_files(tmp_path / "notes"))
    try:
        machine.apply([[b"main", b"first"]])
        machine.drain()
        began_s = time.monotonic()
        machine.apply([[b"main", b"wait for %b" % fifo]])
        assert wait(blocked_checks, "a heartbeat") * watchdog.CHECK_S <= time.monotonic() - began_s
    finally:
        machine.close_files()
