"""Fixtures that write TLA+ modules, load them and evaluate expressions."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from comitia.tla.spec import Spec, load

HEAD = "EXTENDS Integers, Sequences, FiniteSets, TLC, Bags\n"


@pytest.fixture
def write(tmp_path: Path) -> Callable[..., Path]:
    """A function that writes a module and an optional configuration, and returns the path."""

    def written(body: str, config: str = "", name: str = "M", head: str = HEAD) -> Path:
        path = tmp_path / f"{name}.tla"
        path.write_text(f"---- MODULE {name} ----\n{head}{body}\n====\n")
        if config:
            path.with_suffix(".cfg").write_text(config)
        return path

    return written


@pytest.fixture
def spec(write: Callable[..., Path]) -> Callable[..., Spec]:
    """A function that loads a specification from a body and a configuration."""
    return lambda body, config="", **more: load(write(body, config, **more))


@pytest.fixture
def value(spec: Callable[..., Spec]) -> Callable[..., Any]:
    """A function that evaluates a constant expression after the definitions in `before`."""
    return lambda expression, before="": spec(f"{before}\nV ==\n  {expression}").value("V")
