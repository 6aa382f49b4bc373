"""Maintains the tables in docs/mutants.md: what each mutant violated, after how many seeds.

The test that kills a mutant writes its row when it runs with `--regenerate`:

    pytest -m "not campaign" -k "mutant or finds_it" --regenerate \\
        tests/sim tests/protocols

Otherwise the test only checks that the row exists, so a figure may come from an older run.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

import pytest

from comitia.sim.faults.kinds import ALL, NETWORK
from comitia.sim.mutants import Mutant
from comitia.sim.run import Failure, Settings

PAGE = Path(__file__).parents[2] / "docs" / "mutants.md"
HEAD = "| what is broken | faults | what showed it | seeds |\n|---|---|---|---|\n"


def known(protocol: str, mutant: Mutant, request: pytest.FixtureRequest) -> int | None:
    """Return the seed that killed `mutant` when its row was written; it usually still does.

    Return None under `--regenerate`, so that the seeds are tried from the first one.
    """
    if request.config.getoption("--regenerate"):
        return None
    row = _table(protocol)[2].get(mutant.description)
    return None if row is None else int(row.split(" | ")[3].removesuffix(" |").replace(",", "")) - 1


def _table(protocol: str) -> tuple[str, re.Match[str], dict[str, str]]:
    """Return the page, where the table of `protocol` is in it, and its rows by what is broken."""
    text = PAGE.read_text()
    found = re.search(rf"(<!-- mutants: {protocol} -->\n)((?:\|.*\n)*)", text)
    assert found is not None, f"{PAGE.name} has no place for the mutants of {protocol}"
    rows = {row.split(" | ")[0].removeprefix("| "): row for row in found[2].splitlines()[2:]}
    return text, found, rows


def tell(
    protocol: str,
    mutants: Sequence[Mutant],
    mutant: Mutant,
    settings: Settings,
    failure: Failure,
    request: pytest.FixtureRequest,
) -> None:
    """Check that the table of `protocol` has a row for `mutant`, or write it with `--regenerate`.

    The table's rows follow the order of `mutants`.
    """
    text, found, rows = _table(protocol)
    if request.config.getoption("--regenerate"):
        faults = told(settings.faults)
        rows[mutant.description] = (
            f"| {mutant} | {faults} | {failure.invariant} | {failure.seed + 1:,} |"
        )
        table = "".join(f"{rows[m.description]}\n" for m in mutants if m.description in rows)
        PAGE.write_text(text[: found.start()] + found[1] + HEAD + table + text[found.end() :])
    else:
        assert mutant.description in rows, (
            "pytest --regenerate writes its row (pages/mutant_tables.py)"
        )
        assert len(rows) == len(mutants), f"rows without a mutant: {rows.keys()}"


def told(faults: tuple[str, ...]) -> str:
    """Format `faults`, replacing a complete group of faults by the group's name."""
    if faults == ALL:
        return "all"
    whole = faults[: len(NETWORK)] == tuple(NETWORK)
    return " ".join(("network", *faults[len(NETWORK) :]) if whole else faults)
