"""A specification, ready to be checked, played or compared with a program.

spec = load("Outbox.tla", constants={"N": 3})
report = spec.check()
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from comitia.check import Limits, OnProgress, Report
from comitia.tla.checking.simulation import simulate
from comitia.tla.checking.state_space import check
from comitia.tla.compiled_spec import CompiledSpec
from comitia.tla.compiler.subactions import Step
from comitia.tla.errors import CheckerLimitError, SpecError
from comitia.tla.syntax.config import Config, read_config
from comitia.tla.syntax.parser import parse
from comitia.tla.syntax.scopes import ModuleLibrary, read, source_in
from comitia.tla.values import EvalError, Function, value_of


class Spec(CompiledSpec):
    """x"""

    def initial(self) -> list[Function]:
        """Return the initial states."""
        return [self.shown(state) for state in dict.fromkeys(self.first())]

    def next(self, state: Mapping[str, Any]) -> list[Step]:
        """Return every step that the specification allows in `state`, by the names of its actions.

        Steps that change nothing because of `[Next]_vars` are not among them.
        """
        return [step for step, _ in self.named_after(self.state(state))]

    def allows(self, before: Mapping[str, Any], after: Mapping[str, Any]) -> bool:
        """Does the specification allow the step from `before` to `after`?  One that leaves all
        variables as they are is allowed, as `[Next]_vars` says."""
        return self.allowed(self.state(before), self.state(after))

    def check(
        self,
        limits: Limits | None = None,
        on_progress: OnProgress | None = None,
        jobs: int | None = 1,
    ) -> Report:
        """Explore every reachable state, and judge invariants and properties.

        `jobs`: processes; None for one on each core.  `report.outcome` is "holds", "broken" or
        "cut"; `report.counterexample` is the shortest run to what is broken.
        """
        return check(self, limits, on_progress, jobs)

    def simulate(
        self, limits: Limits, on_progress: OnProgress | None = None, seed: int = 1
    ) -> Report:
        """Judge random runs of at most `limits.depth` states, by default 100, until `limits.states`
        or `limits.seconds` is reached.  `report.outcome` is "broken" or "cut"."""
        return simulate(self, limits, on_progress, seed)


def load(
    path: str | Path,
    config: str | Path | Config | None = None,
    constants: Mapping[str, Any] | None = None,
    invariants: Iterable[str] = (),
    properties: Iterable[str] = (),
    *,
    allow_exec: bool = False,
) -> Spec:
    """Read a specification with its configuration: by default the .cfg file beside it, if any.

    `constants` come before those of the configuration; `invariants` and `properties`, names of
    definitions, are added to its own.  `allow_exec` lets it run programs with IOExec.  Raises
    SpecError, with the file, the line and the column.
    """
    path = Path(path)
    if not isinstance(config, Config):
        beside = Path(config) if config is not None else path.with_suffix(".cfg")
        if beside.exists() or config is not None:
            config = read_config(source_in(beside), beside.name)
        else:
            config = Config()
    for name, value in (constants or {}).items():
        try:
            config.values[name] = value_of(value)
        except EvalError as error:
            raise SpecError(f"constant {name}: {error}") from error
        config.replaced.pop(name, None)
    config.invariants += [name for name in invariants if name not in config.invariants]
    config.properties += [name for name in properties if name not in config.properties]
    module = read(path)
    try:
        return Spec(module, config, ModuleLibrary([path.parent]), allow_exec)
    except RecursionError:
        text = "an expression is nested too deeply, or the configuration replaces names in a circle"
        raise CheckerLimitError(text, module.place) from None
    except SpecError as error:  # a stale translation may hold what is missing
        if module.algorithm is None or not module.algorithm.notes:
            raise
        text = "\nnote: ".join([error.text, *module.algorithm.notes])
        raise type(error)(text, error.place) from error


def constant(text: str) -> Any:
    """Return the value of `text`: as in a configuration, where `r1` is a model value, or of any
    constant expression."""
    try:
        return read_config(f"CONSTANT x = {text}", "").values["x"]
    except SpecError as unread:
        if isinstance(unread.__cause__, EvalError):
            raise SpecError(f"{text} is no value: {unread.text}") from unread
        whole = f"---- MODULE Constant ----\nEXTENDS Integers, Sequences, TLC\nx == {text}\n===="
        try:
            return Spec(parse(whole, "Constant"), Config(), ModuleLibrary([])).value("x")
        except SpecError as error:
            raise SpecError(f"{text} is no value: {error.text}") from error
