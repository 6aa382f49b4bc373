"""Computes the code version and the PYTHONHASHSEED that all processes of a distributed run must
share.
"""

from __future__ import annotations

import hashlib
import os
import sys
from functools import cache
from pathlib import Path

import comitia


@cache
def versions() -> str:
    """Return the versions of Python and Comitia, with a digest of Comitia's source files."""
    root, digest = Path(comitia.__file__).parent, hashlib.sha256()
    for folder, _, names in sorted(os.walk(root)):
        for name in sorted(names):
            if name.endswith((".py", ".tla", ".cfg")):
                digest.update(Path(folder, name).read_bytes())
    python = ".".join(map(str, sys.version_info[:2]))
    return f"Comitia {comitia.__version__} ({digest.hexdigest()[:8]}) on Python {python}"


def hash_seed() -> str:
    """Return the PYTHONHASHSEED for child processes: that of this process if set, otherwise 1."""
    chosen = os.environ.get("PYTHONHASHSEED", "")
    return chosen if chosen.isdecimal() else "1"
