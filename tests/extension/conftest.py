"""Fixtures of this folder."""

from __future__ import annotations

import os

import pytest

from comitia import extension


@pytest.fixture
def native():
    """The extension.  With COMITIA_EXTENSION=required, as in CI, a test fails without it."""
    if not extension.USED:
        end = pytest.fail if os.environ.get(extension.SWITCH) == "required" else pytest.skip
        end(f"the extension is {extension.described()}")
    return extension.native
