"""Compares the speed of checking a TLA+ specification with that of the same model in Python.

    python benchmarks/specification.py Examples/specifications/transaction_commit/TwoPhase.tla

The file is Lamport's two-phase commit from https://github.com/tlaplus/Examples; the search has
seven resource managers.  Each row runs in its own process, so that its memory is measured alone.
The seconds are CPU time, except in the last row, which shows wall-clock time.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "tests"))

from check.specifications import two_phase
from comitia import tla
from comitia.check import SystemSpace, breadth_first

MANAGERS = 7
PYTHON, ONE, TWO = "a System in Python", "TLA+", "TLA+ on two cores"


def measure(path: str, row: str) -> None:
    spec = tla.load(path, constants={"RM": {tla.ModelValue(f"r{n}") for n in range(MANAGERS)}})
    clock = time.perf_counter if row == TWO else time.process_time
    began = clock()
    if row == PYTHON:
        report = breadth_first(SystemSpace(two_phase(MANAGERS)))
    else:
        report = spec.check(jobs=2 if row == TWO else 1)
    seconds = clock() - began
    print(
        f"{row:20}{report.states:10,}{report.generated:12,}{seconds:8.1f}"
        f"{report.states / seconds:12,.0f}{report.bytes_per_state:8.0f}"
    )


def main(path: str) -> None:
    print(f"{'':20}{'states':>10}{'generated':>12}{'s':>8}{'states/s':>12}{'bytes':>8}", flush=True)
    for row in (PYTHON, ONE, TWO):
        subprocess.run([sys.executable, __file__, path, row], check=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("path", help="the file TwoPhase.tla")
    parser.add_argument("row", nargs="?", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.row is None:
        main(arguments.path)
    else:
        measure(arguments.path, arguments.row)
