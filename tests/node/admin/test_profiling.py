"""Profiling a running node and changing its log level."""

from __future__ import annotations

import threading

import pytest
import structlog

from comitia.node.admin.profiling import sample_stacks, set_log_level


def test_a_profile_names_what_each_thread_was_busy_with() -> None:
    end = threading.Event()

    def busy() -> None:
        end.wait()

    thread = threading.Thread(target=busy, name="worker")
    thread.start()
    try:
        lines = sample_stacks(0.1).splitlines()
    finally:
        end.set()
    [stack] = [line for line in lines if line.startswith("worker;")]
    assert ".busy;threading.Event.wait;" in stack
    assert int(stack.rsplit(" ", 1)[1]) >= 1


def test_a_node_says_more_and_less_while_it_runs(capsys: pytest.CaptureFixture[str]) -> None:
    structlog.reset_defaults()  # whatever tests before this one have set
    log = structlog.get_logger("before")
    try:
        set_log_level("error")
        log.warning("unheard")
        set_log_level("debug")
        log.debug("heard")
    finally:
        structlog.reset_defaults()
    said = capsys.readouterr().out
    assert "heard" in said
    assert "unheard" not in said
