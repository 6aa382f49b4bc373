"""The memory of this process and of its machine, also in the format of Redis for people."""

from __future__ import annotations

import os
import resource
from typing import Final

from comitia.system.memory import peak_bytes

PAGE: Final = resource.getpagesize()


def used_bytes() -> int:
    """Return the present memory of this process, or its maximum where no system shows that."""
    try:
        with open("/proc/self/statm", encoding="ascii") as file:
            return int(file.read().split()[1]) * PAGE
    except OSError:
        return peak_bytes()


def total_bytes() -> int:
    """Return the size of this machine's memory."""
    return os.sysconf("SC_PHYS_PAGES") * PAGE


def human(size: float) -> str:
    """Return `size` in the format of Redis for people: 1.50M."""
    for unit in "BKMG":
        if size < 1024:
            return f"{size:.0f}B" if unit == "B" else f"{size:.2f}{unit}"
        size /= 1024
    return f"{size:.2f}T"
