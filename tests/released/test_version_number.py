"""No two releases have one version number, or pip would see no upgrade between them."""

from __future__ import annotations

import pytest
from packaging.version import Version
from releases import RELEASES, git

from comitia import __version__

PRODUCT = ("src", "pyproject.toml", "hatch_build.py")
"""What an installation is made from."""
VERSION_FILE = "src/comitia/__init__.py"


def assert_unchanged_since(commit: str) -> None:
    changed = git("diff", "--name-only", commit, "--", *PRODUCT, needs=commit).decode().split()
    assert not changed, f"{commit} was released as {__version__}: raise it in {VERSION_FILE}"


@pytest.mark.parametrize("commit", RELEASES)
def test_code_that_has_changed_since_a_release_has_a_higher_number(commit: str) -> None:
    released = Version(RELEASES[commit].version)
    assert Version(__version__) >= released
    if Version(__version__) == released:
        assert_unchanged_since(commit)


def test_a_final_number_belongs_only_to_the_code_of_the_commit_that_set_it() -> None:
    """This holds even if nobody has added that commit to `RELEASES`."""
    if not Version(__version__).is_devrelease:
        last_change = git("log", "-1", "--format=%h", "-G^__version__", "--", VERSION_FILE)
        assert_unchanged_since(last_change.decode().strip())


@pytest.mark.parametrize("commit", RELEASES)
def test_the_table_has_the_number_that_each_release_prints(commit: str) -> None:
    source = git("show", f"{commit}:{VERSION_FILE}", needs=commit).decode()
    assert f'__version__ = "{RELEASES[commit].version}"' in source
