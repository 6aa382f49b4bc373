"""SQL becomes available during a rolling upgrade, as soon as no member would misread it."""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest
from sql_members import PATIENT, SqlMembers
from test_rolling_upgrade import program_of
from timeouts import wait

import comitia.sqlite


def execute(url: str, sql: str) -> list[tuple]:
    with contextlib.closing(comitia.sqlite.connect(url, isolation_level=None)) as db:
        return db.execute(sql).fetchall()


def creates_table(url: str) -> bool:
    try:
        execute(url, "CREATE TABLE IF NOT EXISTS t AS SELECT random() AS x")
    except comitia.sqlite.OperationalError:
        return False
    return True


@pytest.mark.slow
@pytest.mark.usefixtures("patience")
def test_sql_is_refused_until_the_last_member_is_upgraded(tmp_path: Path) -> None:
    members = SqlMembers(tmp_path, 3)
    with_sql, members.doors = members.doors, {}
    members.programs = dict.fromkeys(members.ids, program_of("1dfa304", tmp_path))
    try:
        members.serve(*members.ids)
        members.doors = with_sql
        for id in members.ids:
            if id > 1:
                with pytest.raises(comitia.sqlite.OperationalError, match="upgrade"):
                    execute(members.url("main", 1), "CREATE TABLE early (x)")
                assert not list(tmp_path.glob("n*/sql"))
            del members.programs[id]
            members.kill(id)
            members.serve(id)
        wait(lambda: creates_table(members.url()), "the new feature level")
        members.kill(1)
        members.serve(1)
        urls = [members.url("main", id, options=f"{PATIENT}&reads=stale") for id in members.ids]
        wait(lambda: len({execute(url, "PRAGMA comitia_digest")[0] for url in urls}) == 1, "rows")
    finally:
        members.stop()
