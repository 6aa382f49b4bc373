"""Public PlusCal algorithms have the same states under our translation and the official one."""

import os
import re
from dataclasses import replace
from pathlib import Path

import pytest

from comitia.check import Limits, Report
from comitia.tla import Spec, SpecError, load

FOLDER = Path(os.environ.get("COMITIA_PLUSCAL_MODELS", "pluscal")).resolve()
STATES, SECONDS = 2_000, 2
"""A larger model is compared up to the depth that this allows."""
ALGORITHM = re.compile(r"--(fair\s+)?algorithm")
STORED = re.compile(r"(BEGIN TRANSLATION[^\n]*\n).*?\bInit ==.*?(\\\*+ END TRANSLATION)", re.S)

pytestmark = [
    pytest.mark.campaign,
    pytest.mark.skipif(
        not FOLDER.is_dir(), reason="no public algorithms: set COMITIA_PLUSCAL_MODELS to a folder"
    ),
]


def text_of(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace")


def models() -> list[Path]:
    """Return the modules that hold a translation, or have a configuration and extend one."""
    modules = sorted(FOLDER.rglob("*.tla"))
    translated = {path for path in modules if STORED.search(text_of(path))}

    def extends_one(path: Path) -> bool:
        found = re.search(r"EXTENDS((?:\s*\w+\s*,)*\s*\w+)", text_of(path))
        names = re.findall(r"\w+", found[1]) if found else []
        return any(path.with_stem(name) in translated for name in names)

    return [
        path
        for path in modules
        if path in translated or (path.with_suffix(".cfg").exists() and extends_one(path))
    ]


def loaded(path: Path, folder: Path, remove: re.Pattern[str], keep: str) -> Spec:
    """Return the specification, read from a copy of its directory without a part of each module."""
    folder.mkdir()
    for module in path.parent.glob("*.tla"):
        (folder / module.name).write_text(remove.sub(keep, text_of(module)), encoding="utf-8")
    config = path.with_suffix(".cfg")
    spec = load(folder / path.name, config if config.exists() else None)
    # The translator may have got the fairness from its command line.
    if not re.search(r"\bfair\b|PlusCal options", text_of(path)):
        spec.config = replace(spec.config, properties=[])
    return spec


def summary(report: Report) -> tuple[object, ...]:
    if report.outcome == "broken":
        return report.property, report.depth
    return report.outcome, report.states, report.generated, report.depth


@pytest.mark.parametrize("path", models(), ids=lambda path: str(path.relative_to(FOLDER)))
def test_an_algorithm_has_the_states_of_the_translation_in_its_file(
    path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    limits = Limits(states=STATES, seconds=SECONDS)
    try:
        stored = loaded(path, tmp_path / "stored", ALGORITHM, "")
        expected = stored.check(limits)
    except SpecError as error:
        pytest.skip(f"the stored translation is no model: {error}")
    if expected.outcome == "cut":
        if expected.depth < 3:
            pytest.skip("it has too many initial states")
        limits = Limits(depth=expected.depth - 1)
        expected = stored.check(limits)
    else:
        limits = Limits()
    fresh = loaded(path, tmp_path / "fresh", STORED, r"\1\2")
    assert fresh.algorithms and not stored.algorithms
    assert summary(fresh.check(limits)) == summary(expected)
