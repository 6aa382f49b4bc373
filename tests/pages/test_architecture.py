"""Paths, names and links in the manual exist, and the index lists every page."""

from __future__ import annotations

import re
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest

DOCS = Path(__file__).parents[2] / "docs"
NAMED = sorted(
    {
        name
        for page in ("architecture.md", "extending.md")
        for name in re.findall(r"`(comitia\.[\w.]+)`", (DOCS / page).read_text())
    }
)


@pytest.mark.parametrize("name", NAMED)
def test_what_the_pages_name_is_there(name: str) -> None:
    module, _, attribute = name.rpartition(".")
    path = [attribute]
    while True:
        try:
            thing = import_module(module) if module else import_module(path.pop(0))
            break
        except ModuleNotFoundError:
            module, _, attribute = module.rpartition(".")
            path.insert(0, attribute)
    for part in path:
        thing = getattr(thing, part, None) or import_module(f"{thing.__name__}.{part}")


def test_the_index_names_every_page() -> None:
    index = (DOCS / "README.md").read_text()
    named = set(re.findall(r"\]\((\w[\w-]*\.md)\)", index))
    pages = {page.name for page in DOCS.glob("*.md") if not page.name.endswith(".zh.md")}
    assert named == pages - {"README.md"}


def test_the_navigation_of_the_site_names_every_page() -> None:
    named = set(re.findall(r'"([^"]+\.md)"', (DOCS.parent / "zensical.toml").read_text()))
    assert {page.relative_to(DOCS).as_posix() for page in DOCS.rglob("*.md")} - named == set()


@pytest.mark.parametrize("page", sorted(DOCS.rglob("*.md")), ids=lambda page: page.name)
def test_links_between_pages_lead_somewhere(page: Path) -> None:
    for link in re.findall(r"\]\(([^)#\s]+)", page.read_text()):
        assert link.startswith("https://") or (page.parent / link).exists(), link


@pytest.mark.heavy
@pytest.mark.parametrize(
    "verb", ["check", pytest.param("sim --seeds 100", marks=pytest.mark.campaign)]
)
@pytest.mark.parametrize(
    ("stable", "code"), [('("voted_for",)', 0), ("()", 1)], ids=["as it is", "forgetful"]
)
def test_the_example_of_the_readme_runs_as_it_stands(
    verb: str, stable: str, code: int, tmp_path: Path
) -> None:
    readme = (DOCS.parent / "README.md").read_text()
    (example,) = re.findall(r"```python\n(from comitia.kernel.*?)```", readme, re.DOTALL)
    (tmp_path / "leader.py").write_text(example.replace('("voted_for",)', stable))
    command = [sys.executable, "-m", "comitia", *verb.split(), "leader:PROTOCOL"]
    ran = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert ran.returncode == code, ran.stdout + ran.stderr
    assert ("Agreement" in ran.stdout) == bool(code)
    if verb == "check" and not code:
        counted = ran.stdout[: ran.stdout.index(" generated")]
        assert counted in readme, "the page shows other counts"


def test_the_command_that_the_page_shows_is_as_it_stands_in_its_file() -> None:
    (code,) = re.findall(
        r"```python\n(.*?)```", (DOCS / "adding-redis-commands.md").read_text(), re.S
    )
    path = re.match(r"# (\S+):", code)
    assert path is not None
    shown, there = (
        re.sub(r"  # .*", "", text)
        for text in (code[code.index("@") :], (DOCS.parent / path[1]).read_text())
    )
    assert shown in there
