"""Judges one recorded history for `comitia history verify`, always within its time limit."""

from __future__ import annotations

import importlib
import json
import signal
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

if TYPE_CHECKING:
    from types import FrameType

    from comitia.history import Model, Verdict
    from comitia.history.formats.entries import ParsedHistory
    from comitia.history.verdict import Expired

ISOLATION_LEVELS = (
    "read-uncommitted",
    "read-committed",
    "snapshot-isolation",
    "serializable",
    "strong-session-snapshot-isolation",
    "strong-session-serializable",
    "strong-snapshot-isolation",
    "strict-serializable",
)


@dataclass(frozen=True)
class FileVerdict:
    """The result for one file; a worker process sends it to the command."""

    file: str
    ok: bool | None = None
    text: str = ""
    operations: int = 0
    seconds: float = 0.0
    engines: tuple[str, ...] = ()
    error: str = ""
    notes: tuple[str, ...] = ()
    page: str = ""


@dataclass(frozen=True)
class VerifyOptions:
    """The checks to make for every file."""

    model: str
    claim: str
    timeout_s: float
    initial: str | None
    independent: bool
    echo: bool | None
    picture: bool


_VERDICT_SHARE = 0.85
"""The share of the time in which a verdict must be found; the rest is for its explanation."""


class _OutOfTimeError(BaseException):
    """Raised at any point of the running code; no engine mistakes it for one of its own errors."""


@contextmanager
def _time_limit(seconds: float) -> Iterator[None]:
    """Raise _OutOfTimeError in the block once the time is up.  Only a main thread has an alarm."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def ring(number: int, frame: FrameType | None) -> None:
        raise _OutOfTimeError

    began = time.monotonic()
    before = signal.signal(signal.SIGALRM, ring)
    left, interval = signal.setitimer(signal.ITIMER_REAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
        if left:
            passed = time.monotonic() - began
            signal.setitimer(signal.ITIMER_REAL, max(left - passed, 0.001), interval)


def verify_file(file: str, how: VerifyOptions) -> FileVerdict:
    """Return the verdict on a file, with the explanation and picture that could be made in time."""
    began = time.monotonic()
    found = FileVerdict(file, text=f"unknown: out of time after {how.timeout_s:g} s")
    try:
        # The engines watch the clock themselves and then return their partial results; the alarm is
        # for all other code: a user's model, a huge file.
        with _time_limit(how.timeout_s * 1.05 + 0.2):
            for stage in _stages(file, how, began):
                found = stage
    except _OutOfTimeError:
        if found.ok is False:
            late = "the time was up before all was said"
            found = replace(found, notes=(*found.notes, late))
    return replace(found, seconds=time.monotonic() - began)


def _stages(file: str, how: VerifyOptions, began: float) -> Iterator[FileVerdict]:
    """Yield the results for a file in stages: the bare verdict, its words, its picture."""
    from comitia.history import HistoryError
    from comitia.history import html_report as picture
    from comitia.history.formats.decoding import text_of
    from comitia.history.formats.readers import recorded
    from comitia.kernel.error_origin import RAISED

    end = began + _VERDICT_SHARE * how.timeout_s

    def expired() -> bool:
        return time.monotonic() > end

    try:
        text, notes = text_of(Path("/dev/stdin" if file == "-" else file).read_bytes())
        noted = recorded(text)
        with noted.placed():
            verdict = _verdict(noted, how, expired)
    except (HistoryError, OSError) as error:
        yield FileVerdict(file, error=str(error))
        return
    except RAISED as error:
        why = f"{how.model} cannot judge this history: {type(error).__name__}: {error}"
        yield FileVerdict(file, error=why)
        return
    found = FileVerdict(
        file,
        verdict.ok,
        verdict.summary,
        len(verdict.history),
        engines=verdict.engines,
        notes=(*notes, *noted.notes, *_ambiguous_keys({o.key for o in verdict.history})),
    )
    yield found
    end = began + how.timeout_s
    try:
        if ":" in how.model:
            found = replace(
                found, notes=(*found.notes, *suspicious_states(verdict, make_model(how)))
            )
        found = replace(found, text=str(verdict))
        yield found
        if how.picture:
            yield replace(found, page=picture.page(verdict, Path(file).name))
    except RAISED as error:
        why = f"{how.model} cannot explain it: {type(error).__name__}: {error}"
        yield replace(found, notes=(*found.notes, why))


def _ambiguous_keys(keys: set[Any]) -> Iterator[str]:
    """Yield a note on keys that differ only by their type, as 1 and "1"."""
    spelled: dict[str, Any] = {}
    for key in keys:
        if spelled.setdefault(str(key), key) is not key:
            yield f"key {key} was noted as a number and as text: judged as two objects"


def suspicious_states(verdict: Verdict, model: Model) -> Iterator[str]:
    """Yield a note if `step` of a user's model returned a value not meant as a state."""
    states: dict[Any, Any] = {}
    for operation in (o for part in verdict.parts for o in part.order):
        part = model.part(operation)
        first = model.initial(part)
        after = model.step(states.get(part, first), model.input(operation), operation.output)
        if (after is None or after is False) and type(after) is not type(first):
            yield (
                f"the model's step returned {after} for {operation}, which was taken for a state; "
                "what cannot be is IMPOSSIBLE"
            )
            return
        states[part] = after


def _verdict(noted: ParsedHistory, how: VerifyOptions, expired: Expired) -> Verdict:
    from comitia.history import HistoryError, check, isolation, operations, sequential, sessions
    from comitia.history.completions import resolve_echoes, resolve_jepsen_echoes
    from comitia.history.formats.readers import independent, keyed

    events = list(independent(noted.events)) if how.independent else noted.events
    kinds = Counter(event.type for event in events)
    if kinds["invoke"] == kinds["fail"] > 0:
        raise HistoryError("every operation failed: there is nothing to judge")
    if how.claim in ISOLATION_LEVELS:
        return isolation(events, how.claim, initial=_initial(how), expired=expired)
    history = operations(events if how.independent else keyed(events, False))
    if how.claim == "sessions":
        echoes = noted.echoes if how.echo is None else how.echo
        history = resolve_jepsen_echoes(history) if echoes else history
        return sessions(history, initial=_initial(how), expired=expired)
    model = make_model(how)
    engine = sequential if how.claim == "sequential" else check
    return engine(resolve_echoes(history, model, noted.echoes, how.echo), model, expired=expired)


def _initial(how: VerifyOptions) -> Any:
    from comitia.history import HistoryError
    from comitia.history.operation import freeze

    try:
        return None if how.initial is None else freeze(json.loads(how.initial))
    except json.JSONDecodeError as error:
        raise HistoryError(f"--initial is not JSON: {error}") from error


def make_model(how: VerifyOptions) -> Model:
    """Return the model that the options name."""
    from comitia.history import MODELS, Bank, HistoryError, Register, Store

    if how.initial is None:
        return (MODELS.get(how.model) or load_model_class(how.model))()
    if how.model not in ("register", "store", "bank"):
        raise HistoryError(
            "only a register, a store and a bank (its total) have an --initial value"
        )
    initial = _initial(how)
    if how.model == "bank":
        return Bank(initial)
    return Register(initial) if how.model == "register" else Store(initial)


def load_model_class(name: str) -> type[Model]:
    """Return the class named by MODULE:CLASS, which may be in the current folder."""
    from comitia.cli.support.object_names import importable
    from comitia.history import Model
    from comitia.kernel.error_origin import RAISED

    module, _, attribute = name.partition(":")
    module = importable(module)
    try:
        found = getattr(importlib.import_module(module), attribute)
    except RAISED as error:
        raise click.BadParameter(f"no model {name}: {error}") from error
    if not (isinstance(found, type) and issubclass(found, Model)):
        raise click.BadParameter(f"{name} is no subclass of comitia.history.Model")
    return found
