"""Programs find modules and their members by the names that they had in released versions."""

from __future__ import annotations

import pickle
import pkgutil
import subprocess
import sys
from importlib import import_module

import pytest

from comitia._deprecated.aliases import MODULES, NAMES

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


def test_a_moved_module_has_all_its_members_under_its_old_name() -> None:
    for old, new in MODULES.items():
        alias, module = import_module(f"comitia.{old}"), import_module(f"comitia.{new}")
        for name, member in vars(module).items():
            if not name.startswith("_") and not isinstance(member, type(sys)):
                assert getattr(alias, name) is member, f"{old}.{name}"


def test_a_renamed_member_is_the_same_under_its_old_name() -> None:
    for old, new in NAMES.items():
        module, _, name = f"comitia.{old}".rpartition(".")
        assert getattr(import_module(module), name) is pkgutil.resolve_name(f"comitia.{new}")


def test_a_pickle_finds_a_class_under_its_old_name() -> None:
    from comitia.service.replicated import ReplicatedService

    assert pickle.loads(b"ccomitia.serve.service\nService\n.") is ReplicatedService  # noqa: S301


def test_a_patch_under_the_old_name_reaches_the_module(monkeypatch: pytest.MonkeyPatch) -> None:
    module = import_module(f"comitia.{MODULES['net.wal']}")
    monkeypatch.setattr("comitia.net.wal.identity_in", None)
    assert module.identity_in is None
    monkeypatch.undo()
    assert module.identity_in is not None


def test_every_form_of_import_works_and_warns_at_its_own_line(tmp_path) -> None:
    program = tmp_path / "program.py"
    program.write_text("""\
from comitia.serve.service import Service
from comitia.serve import backend
import comitia.net.process
from comitia.net.wal import *
assert Service and backend.Backend and comitia.net.process.run and identity_in
""")
    done = subprocess.run([sys.executable, program], check=True, capture_output=True, text=True)
    for line in range(1, 5):
        assert f"program.py:{line}: DeprecationWarning: comitia." in done.stderr
