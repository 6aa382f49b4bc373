"""Finds the coverage marks (`comitia.kernel.coverage_marks`) that the package declares."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

import comitia

_CALL = re.compile(rb' mark\("([a-z0-9-]+\.[a-z0-9-]+)"\)')


@cache
def declared_marks() -> tuple[str, ...]:
    """Return the names of all marks, sorted."""
    sources = map(Path.read_bytes, Path(comitia.__file__).parent.rglob("*.py"))
    return tuple(sorted({name.decode() for source in sources for name in _CALL.findall(source)}))
