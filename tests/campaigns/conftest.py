"""The fixture that gives campaign tests a user's own protocols."""

from __future__ import annotations

import sys
from functools import partial
from importlib import import_module

import pytest

from .user_project import write_tokens


@pytest.fixture
def tokens(tmp_path, monkeypatch):
    """Write a user's protocols to the current directory; return a factory for their loaders."""
    write_tokens(tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    yield partial(partial, import_module("tokens").named)
    for name in ("tokens", "tokens_rules"):
        sys.modules.pop(name, None)
