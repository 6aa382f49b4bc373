"""Texts that clients have chosen cannot command an operator's terminal."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import click
import pytest
from click.testing import CliRunner

import comitia.sqlite
from comitia.cli.commands.lock import lock
from comitia.cli.commands.query import sql
from comitia.cli.support.migration_options import showing
from comitia.coordination.backends.interface import Place
from comitia.ops.migrate.report import MigrationError, MigrationReport

CODES = "a\x1b]0;title\x07\x9b2J\nz"


def test_lock_status_prints_no_control_codes(monkeypatch) -> None:
    opened = SimpleNamespace(places=lambda: [Place("lock", CODES, [(1, CODES, CODES)], 0)])
    monkeypatch.setattr(lock, "session", lambda nodes, url: nullcontext(opened))
    _, row = CliRunner().invoke(lock.status, color=True).output.splitlines()
    assert row.isprintable() and row.count("title") == 3


def test_a_migration_prints_no_control_codes(capsys) -> None:
    report = MigrationReport("documents")
    with pytest.raises(SystemExit), showing(report, "text"):
        report.leave_out(CODES, "too large")
    with pytest.raises(click.ClickException) as raised, showing(report, "text"):
        raise MigrationError(CODES)
    for text in (capsys.readouterr().err, raised.value.message):
        assert "title" in text and text.replace("\n", "").isprintable()


def test_the_error_of_a_sql_script_has_no_control_codes(monkeypatch) -> None:
    monkeypatch.setattr(comitia.sqlite, "Connection", Mock(side_effect=comitia.sqlite.Error(CODES)))
    text = CliRunner().invoke(sql.command, ["SELECT 1"], color=True).output
    assert "title" in text and text.replace("\n", "").isprintable()
