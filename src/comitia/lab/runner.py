"""Starts a lab in a folder, and runs its stages on the solution there."""

from __future__ import annotations

import os
import sys
import traceback
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from dataclasses import dataclass, replace
from enum import StrEnum
from pathlib import Path
from types import ModuleType

from comitia.errors import Error
from comitia.history.trace import write_trace
from comitia.kernel import Protocol
from comitia.kernel.error_origin import USER_ERRORS
from comitia.lab.stage import SKIPPED, Finding, Lab, Remark, Solution, Stage
from comitia.lab.watchdog import interrupting_loops
from comitia.system.user_modules import importable

TEXT_FILES = ("README.md", "README.zh.md")


class LabError(Error):
    """A lab cannot be started, or a solution cannot be loaded; the text says why."""


class Verdict(StrEnum):
    """The outcome of a stage."""

    PASSED = "passed"
    FAILED = "failed"
    INCOMPLETE = "incomplete"
    """No trial has failed, but one could not test the solution."""
    SKIPPED = "skipped"
    """This machine cannot run the stage."""
    NOT_RUN = "not run"


@dataclass(frozen=True)
class StageResult:
    """The verdict on one stage; `trial` and `finding` say why it has failed."""

    stage: Stage
    verdict: Verdict
    remarks: tuple[tuple[str, Remark], ...] = ()
    """Each with the name of its trial."""
    trial: str = ""
    finding: Finding | None = None
    trace: Path | None = None


def start_lab(lab: Lab, folder: Path) -> None:
    """Write the skeleton and the texts of `lab` into `folder`.  Raises LabError or OSError."""
    sources = {lab.file_name: "skeleton.py.txt", **{name: name for name in TEXT_FILES}}
    if taken := [name for name in sources if (folder / name).exists()]:
        raise LabError(f"{folder / taken[0]} exists already; name another folder")
    folder.mkdir(parents=True, exist_ok=True)
    for name, source in sources.items():
        (folder / name).write_bytes((lab.resources / source).read_bytes())


def load_solution(lab: Lab, path: Path) -> Solution:
    """Execute the student's file `path`.  Raises LabError.

    No cached bytecode is used: Python takes an edit within one second that keeps the file's size
    for no edit.
    """
    path = path.resolve()
    module = sys.modules[path.stem] = ModuleType(importable(str(path)))
    module.__file__ = str(path)
    try:
        with _supervised(path):
            exec(compile(path.read_bytes(), path, "exec", dont_inherit=True), vars(module))
    except USER_ERRORS as error:
        raise LabError(f"{path.name} cannot be imported:\n{_traceback(error, path)}") from error
    protocol = getattr(module, "PROTOCOL", None)
    if not isinstance(protocol, Protocol):
        raise LabError(f"{path.name} must end with PROTOCOL = Protocol(...), as the skeleton does")
    # A solution cannot choose its own checks, faults or sizes of clusters.
    judged = Protocol(protocol.name, protocol.source, protocol.codec, protocol.make)
    judged = replace(judged, view=protocol.view, leader_invariants=lab.has_leader)
    return Solution(path, module, judged)


def run_stages(
    solution: Solution, stages: Iterable[Stage], keep_going: bool = False
) -> Iterator[StageResult]:
    """Yield the result of each of `stages`.  Those after a failure run only with `keep_going`.

    The trace of a failure is written into the folder `traces` beside the solution.
    """
    stopped = False
    for stage in stages:
        if stopped:
            yield StageResult(stage, Verdict.NOT_RUN)
            continue
        with _supervised(solution.path):
            result = _run_stage(solution, stage)
        stopped = result.verdict == Verdict.FAILED and not keep_going
        yield result


def _run_stage(solution: Solution, stage: Stage) -> StageResult:
    remarks: dict[str, Remark] = {}
    for trial in stage.trials:
        outcome = trial.run(solution)
        if isinstance(outcome, Finding):
            trace = _save_trace(outcome, solution.path.parent / "traces" / f"{stage.name}.jsonl")
            return StageResult(stage, Verdict.FAILED, (), trial.name, outcome, trace)
        if outcome is not None:
            remarks[trial.name] = outcome
    verdict = Verdict.PASSED
    if any(remark.is_untested for remark in remarks.values()):
        verdict = Verdict.SKIPPED if Remark(SKIPPED) in remarks.values() else Verdict.INCOMPLETE
    return StageResult(stage, verdict, (*remarks.items(),))


def _save_trace(finding: Finding, path: Path) -> Path | None:
    """Return `path` once it holds the run of `finding`; None if there is no run or no file."""
    if finding.header is None or not finding.events:
        return None
    try:
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(b"".join(write_trace(finding.header, finding.events)))
    except OSError:
        return None  # a teacher may grade a read-only folder; the report has the run as text
    return path


@contextmanager
def _supervised(path: Path) -> Iterator[None]:
    """Interrupt the endless loops of the file `path`, and discard what it prints."""
    with (
        open(os.devnull, "w", encoding="utf-8") as nowhere,
        redirect_stdout(nowhere),
        redirect_stderr(nowhere),
        interrupting_loops(path),
    ):
        yield


def _traceback(error: BaseException, path: Path) -> str:
    """Format `error` as Python does, but with the frames of the file `path` alone."""
    own = [each for each in traceback.extract_tb(error.__traceback__) if each.filename == str(path)]
    return "".join([*traceback.format_list(own), *traceback.format_exception_only(error)]).rstrip()
