"""`comitia check X.tla --tlc`, with a fake `java` that prints TLC's output."""

import os
import re

import pytest
from click.testing import CliRunner

from comitia.cli import main
from comitia.tla import SpecError, load
from comitia.tla.checking.tlc import TlcResult, parse_output
from comitia.tla.syntax.config import read_config

BODY = """
CONSTANTS N, Names
VARIABLE x
Init == x = 0
Next == x' = (x + 1) % N
Small == x < 3
"""
CONFIG = 'CONSTANTS N = 3 Names = {a, "b"} INIT Init NEXT Next INVARIANT Small'
HOLDS = """TLC2 Version 2.19 of 08 August 2024
Model checking completed. No error has been found.
{generated} states generated, {states} distinct states found, 0 states left on queue.
The depth of the complete state graph search is 3.
"""


@pytest.fixture
def check(write, tmp_path, monkeypatch):
    """Run the command; `says` is what TLC prints."""
    path = write(BODY, CONFIG)

    def run(says, *more):
        (tmp_path / "java").write_text(
            f"#!/bin/sh\ncat '{tmp_path}/says'\necho $@ > '{tmp_path}/asked'\n"
        )
        (tmp_path / "java").chmod(0o755)
        (tmp_path / "says").write_text(says)
        (tmp_path / "tools.jar").write_text("")
        monkeypatch.setenv("TLA2TOOLS", str(tmp_path / "tools.jar"))
        monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
        return CliRunner().invoke(main, ["check", str(path), "--tlc", *more])

    return run


def test_TLC_is_asked_about_the_same_files(check, tmp_path):
    result = check(HOLDS.format(generated=4, states=3))
    assert (result.exit_code, "TLC finds the same" in result.output) == (0, True), result.output
    asked = (tmp_path / "asked").read_text()
    assert re.search(r"-cp \S+tools.jar tlc2.TLC -metadir \S+ -config \S+M.cfg M.tla", asked)


def test_deadlocks_are_ignored_by_an_option_that_every_TLC_knows(check, write, tmp_path):
    write(BODY, f"{CONFIG} CHECK_DEADLOCK FALSE")
    assert check(HOLDS.format(generated=4, states=3)).exit_code == 0
    assert "tlc2.TLC -deadlock " in (tmp_path / "asked").read_text()


def test_a_difference_is_told_and_fails(check):
    result = check(HOLDS.format(generated="1,004", states="1,003"))
    assert result.exit_code == 1
    assert "TLC differs: states 3 instead of 1003, generated 4 instead of 1004" in result.output
    result = check("Error: Invariant Small is violated.\n", "-o", "json")
    assert '"tlc": ["outcome holds instead of broken"]' in result.output


def test_broken_properties_are_compared_by_their_names(check):
    result = check("Error: Invariant Small is violated.\n", "--constant", "N=5")
    assert result.exit_code == 1
    assert "TLC finds the same" in result.output


def test_what_TLC_prints_is_understood():
    assert parse_output("Error: Deadlock reached.") == TlcResult("broken", property="Deadlock")
    assert parse_output("Error: Temporal properties were violated.") == TlcResult("broken")
    assert parse_output("Error: Action property Same is violated.").property == "Same"
    with pytest.raises(SpecError, match="TLC cannot check it: Parsing or semantic error"):
        parse_output("Parsing or semantic error in M.tla")


def test_the_configuration_for_TLC_says_the_same(write):
    config = load(write(BODY, CONFIG), constants={"N": 4}).config
    again = read_config(config.text(), "again.cfg")
    assert (again.values, again.invariants, again.init) == (config.values, ["Small"], "Init")
    with pytest.raises(SpecError, match="a configuration of TLC cannot say"):
        load(write(BODY, CONFIG), constants={"N": (4, 5)}).config.text()


def test_without_TLC_the_message_says_how_to_get_it(write, monkeypatch, tmp_path):
    monkeypatch.setenv("TLA2TOOLS", str(tmp_path / "nothing.jar"))
    result = CliRunner().invoke(main, ["check", str(write(BODY, CONFIG)), "--tlc"])
    assert result.exit_code == 1
    assert "nothing.jar was not found: download it from" in result.output
