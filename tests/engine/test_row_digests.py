"""The digests of a SQLite file depend on all of its rows, and on nothing else."""

from contextlib import closing

import apsw
import pytest

from comitia.engine import row_digests
from comitia.engine.row_digests import digest_steps, table_digests

TABLES = """
CREATE TABLE plain(value); INSERT INTO plain VALUES (1), ('a'), (CAST(x'ff' AS TEXT)), (NULL);
CREATE INDEX computed ON plain(own(value ISNULL));
CREATE TABLE "odd ""name"(key TEXT COLLATE own PRIMARY KEY, a AS (own(key)), b AS (own(key)) STORED)
    WITHOUT ROWID;
INSERT INTO "odd ""name" VALUES ('x'), ('y');
CREATE VIRTUAL TABLE words USING fts5(text); INSERT INTO words VALUES ('some words');
CREATE VIEW shown AS SELECT own(1);
"""


def digests(path, sql):
    with closing(apsw.Connection(str(path))) as program:
        program.create_collation("own", lambda one, other: (one < other) - (one > other))
        program.create_scalar_function("own", lambda value: value, deterministic=True)
        program.execute(f"PRAGMA synchronous = OFF; {sql}")
    with closing(apsw.Connection(str(path))) as member:
        return table_digests(member)


def test_pages_and_statistics_do_not_count(tmp_path):
    other = f"PRAGMA page_size = 512; CREATE TABLE gone(a); {TABLES} DROP TABLE gone; ANALYZE"
    assert digests(tmp_path / "a", TABLES) == digests(tmp_path / "b", other)


@pytest.mark.parametrize(
    ("change", "table"),
    [
        ("UPDATE plain SET value = 1.0 WHERE rowid = 1", "plain"),
        ("UPDATE plain SET value = x'61' WHERE rowid = 2", "plain"),
        ("UPDATE plain SET rowid = 9 WHERE rowid = 4", "plain"),
        ("""DELETE FROM "odd ""name" WHERE key = 'y'""", 'odd "name'),
        ("UPDATE words_content SET c0 = 'same words'", "words_content"),
        ("DROP VIEW shown", "sqlite_schema"),
        ("PRAGMA user_version = 1", "sqlite_schema"),
    ],
)
def test_a_change_shows_in_its_table_alone(tmp_path, change, table):
    before, after = digests(tmp_path / "a", TABLES), digests(tmp_path / "a", change)
    assert [name for name in before if before[name] != after[name]] == [table]


def test_a_large_table_takes_many_steps_with_the_same_result(tmp_path, monkeypatch):
    expected = digests(tmp_path / "a", TABLES)
    monkeypatch.setattr(row_digests, "STEP_BYTES", 1)
    with closing(apsw.Connection(str(tmp_path / "a"))) as member:
        steps = [*digest_steps(member)]
    assert dict(filter(None, steps)) == expected
    assert steps.count(None) == sum(table.rows for table in expected.values())
